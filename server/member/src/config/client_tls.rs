//! TLS on the ports for clients, with etcd's settings.

use std::path::PathBuf;

use super::{ConfigError, ServerUrl, Settings, WordList};

/// TLS on the ports for clients and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTls {
    /// The files of the server's certificate and its private key. `None`: the node generates a
    /// self-signed certificate.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The file with the authorities of client certificates, which are then required.
    pub trusted_ca_file: Option<PathBuf>,
    /// The file with revoked client certificates.
    pub crl_file: Option<PathBuf>,
    /// Whether the common name of a client certificate is a user name.
    pub client_cert_auth: bool,
    /// The common names, one of which a client certificate must have. Empty: any.
    pub allowed_cns: Vec<String>,
    /// The host names, one of which a client certificate must have. Empty: any.
    pub allowed_hostnames: Vec<String>,
}

/// Returns the TLS settings, or `None` if none of `urls` uses TLS. As in etcd, the settings then
/// have no effect.
pub(super) fn client_tls(
    settings: &Settings,
    urls: &[&ServerUrl],
    warnings: &mut Vec<String>,
) -> Result<Option<ClientTls>, ConfigError> {
    let path = |file: &Option<String>| file.clone().filter(|it| !it.is_empty()).map(PathBuf::from);
    let words = |list: &Option<WordList>| list.clone().map_or(Vec::new(), |WordList(words)| words);
    let (certificate, key) = (path(&settings.cert_file), path(&settings.key_file));
    let is_auto = settings.auto_tls == Some(true);
    let tls = ClientTls {
        identity: certificate.clone().zip(key.clone()),
        trusted_ca_file: path(&settings.trusted_ca_file),
        crl_file: path(&settings.client_crl_file),
        client_cert_auth: settings.client_cert_auth == Some(true),
        allowed_cns: words(&settings.client_cert_allowed_cn),
        allowed_hostnames: words(&settings.client_cert_allowed_hostname),
    };
    let given = [
        ("cert-file", certificate.is_some()),
        ("key-file", key.is_some()),
        ("auto-tls", is_auto),
        ("trusted-ca-file", tls.trusted_ca_file.is_some()),
        ("client-cert-auth", tls.client_cert_auth),
        ("client-crl-file", tls.crl_file.is_some()),
        ("client-cert-allowed-cn", !tls.allowed_cns.is_empty()),
        ("client-cert-allowed-hostname", !tls.allowed_hostnames.is_empty()),
    ];
    let given = given.iter().filter(|(_, is_given)| *is_given).map(|(name, _)| *name);
    let given: Vec<&'static str> = given.collect();
    let Some(url) = urls.iter().find(|url| url.has_tls()) else {
        if !given.is_empty() {
            let names = given.join(", --");
            warnings.push(format!("no effect without an https:// URL for clients: --{names}"));
        }
        return Ok(None);
    };
    match (&certificate, &key) {
        (Some(_), Some(_)) if is_auto => {
            warnings.push("--auto-tls has no effect, because --cert-file is set".to_owned());
        }
        (Some(_), Some(_)) => {}
        (None, None) if is_auto => {}
        (None, None) => return Err(ConfigError::CertificateMissing { url: (*url).clone() }),
        (Some(_), None) => {
            return Err(ConfigError::Requires { given: "cert-file", missing: "key-file" });
        }
        (None, Some(_)) => {
            return Err(ConfigError::Requires { given: "key-file", missing: "cert-file" });
        }
    }
    // Without an authority, any client is accepted, which these settings are meant to prevent.
    let needs_authority = given.iter().find(|name| name.starts_with("client-"));
    if let (Some(given), None) = (needs_authority, &tls.trusted_ca_file) {
        return Err(ConfigError::Requires { given, missing: "trusted-ca-file" });
    }
    if let Some(url) = urls.iter().find(|url| !url.has_tls()) {
        warnings.push(format!("{url} accepts clients without TLS and without certificates"));
    }
    Ok(Some(tls))
}

impl ClientTls {
    /// Adds the settings that resolve to this value.
    pub(super) fn write(&self, settings: &mut Settings) {
        let text = |path: &PathBuf| path.display().to_string();
        let words = |words: &[String]| (!words.is_empty()).then(|| WordList(words.to_vec()));
        let file = |identity: &Option<(PathBuf, PathBuf)>,
                    get: fn(&(PathBuf, PathBuf)) -> &PathBuf| {
            identity.as_ref().map(|files| text(get(files)))
        };
        *settings = Settings {
            auto_tls: Some(self.identity.is_none()),
            cert_file: file(&self.identity, |(certificate, _)| certificate),
            key_file: file(&self.identity, |(_, key)| key),
            trusted_ca_file: self.trusted_ca_file.as_ref().map(text),
            client_crl_file: self.crl_file.as_ref().map(text),
            client_cert_auth: Some(self.client_cert_auth),
            client_cert_allowed_cn: words(&self.allowed_cns),
            client_cert_allowed_hostname: words(&self.allowed_hostnames),
            ..std::mem::take(settings)
        };
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{ServeConfig, Settings};

    fn resolve(toml: &str) -> Result<ServeConfig, String> {
        let settings = Settings::from_toml(toml).expect("valid TOML");
        ServeConfig::resolve(settings).map_err(|error| error.to_string())
    }

    const HTTPS: &str = "listen-client-urls = 'https://127.0.0.1:1'\n";

    #[test]
    fn settings_survive_a_round_trip() {
        for toml in [
            "auto-tls = true",
            "cert-file = 'c'\nkey-file = 'k'",
            "cert-file = 'c'\nkey-file = 'k'\ntrusted-ca-file = 'ca'\nclient-cert-auth = true\n\
             client-crl-file = 'crl'\nclient-cert-allowed-cn = 'a,b'\n\
             client-cert-allowed-hostname = 'c'",
        ] {
            let config = resolve(&format!("{HTTPS}{toml}")).expect(toml);
            assert!(config.client_tls.is_some());
            assert_eq!(ServeConfig::resolve(config.to_settings()), Ok(config), "{toml}");
        }
    }

    #[test]
    fn a_url_with_tls_needs_a_certificate() {
        for (toml, expected) in [
            ("", "https://127.0.0.1:1 requires a certificate: set cert-file and key-file"),
            ("cert-file = 'c'", "cert-file requires key-file"),
            ("key-file = 'c'", "key-file requires cert-file"),
            (
                "auto-tls = true\nclient-cert-auth = true",
                "client-cert-auth requires trusted-ca-file",
            ),
            ("auto-tls = true\nclient-crl-file = 'c'", "client-crl-file requires trusted-ca-file"),
        ] {
            let error = resolve(&format!("{HTTPS}{toml}")).expect_err(toml);
            assert!(error.contains(expected), "{toml}: {error}");
        }
    }

    #[test]
    fn warns_about_connections_without_tls() {
        let config = resolve("cert-file = 'c'\nkey-file = 'k'").expect("as in etcd");
        assert_eq!(config.client_tls, None);
        let expected = "no effect without an https:// URL for clients: --cert-file, --key-file";
        assert_eq!(config.warnings, [expected]);
        let both = "listen-client-urls = 'https://127.0.0.1:1,http://127.0.0.1:1'\nauto-tls = true";
        let warnings = resolve(both).expect("both on one port").warnings;
        let [warning] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(warning.starts_with("http://127.0.0.1:1 accepts clients without TLS"), "{warning}");
    }
}
