//! The TLS settings: protocol versions and cipher suites, and the certificates of members.

use std::fmt::Display;
use std::str::FromStr;

use kontiki::PeerTls;
use kontiki::kontiki_grpc::AllowedNames;
use kontiki_tls::{Authority, Identity, Pem, Protocol};

use super::declare::{Given, given};
use super::rules::years;
use super::urls::Urls;
use super::{ConfigError, HttpUrl, Settings, WordList};
use crate::certificates::self_signed;

/// Returns the protocol versions and cipher suites for members and clients.
pub(super) fn protocol(settings: &Settings) -> Result<Protocol, ConfigError> {
    let version = |version: Given<String>| parse(version.setting, &version.unless_zero());
    let min = version(given!(settings.tls_min_version))?;
    let max = version(given!(settings.tls_max_version))?;
    let names = settings.cipher_suites.iter().flat_map(|list| &list.0);
    let suites = names.map(|name| parse("cipher-suites", name)).collect::<Result<_, _>>()?;
    Protocol::new(min, max, suites).map_err(|error| ConfigError::Tls(error.to_string()))
}

fn parse<T: FromStr<Err: Display>>(setting: &str, text: &str) -> Result<T, ConfigError> {
    text.parse().map_err(|error| ConfigError::Tls(format!("{setting}: {error}")))
}

/// Returns the certificates for connections to other members, or `None` without any.
pub(super) fn peer_tls<'a>(
    settings: &Settings,
    protocol: &Protocol,
    own: &'a Urls<HttpUrl>,
    others: impl Iterator<Item = &'a HttpUrl>,
    warnings: &mut Vec<String>,
) -> Result<Option<PeerTls>, ConfigError> {
    let identity = identity(
        ["peer-cert-file", "peer-key-file"],
        [&settings.peer_cert_file, &settings.peer_key_file],
    )?;
    let is_automatic = settings.peer_auto_tls == Some(true);
    if is_automatic && identity.is_some() {
        warnings.push("peer-auto-tls is ignored: peer-cert-file is set".to_owned());
    }
    let https = own.listen.iter().chain(&own.advertise).chain(others).find(|url| url.is_https());
    let identity = match (identity, https) {
        (Some(identity), _) => identity,
        (None, _) if is_automatic => {
            warnings.extend(ignored_warning(settings));
            return automatic(settings, protocol, &own.listen).map(Some);
        }
        (None, None) => {
            warnings.extend(ignored_warning(settings));
            return Ok(None);
        }
        (None, Some(url)) => return Err(ConfigError::PeerCertificateMissing { url: url.clone() }),
    };
    if let Some(url) = own.listen.iter().find(|url| !url.is_https()) {
        warnings.push(format!(
            "connections to {url} are not encrypted, although peer-cert-file is set"
        ));
    }
    let Some(certificates) = file(&settings.peer_trusted_ca_file) else {
        return Err(ConfigError::AuthorityMissing);
    };
    let revocations = file(&settings.peer_crl_file);
    Ok(Some(PeerTls {
        node: None,
        identity,
        client_identity: self::identity(
            ["peer-client-cert-file", "peer-client-key-file"],
            [&settings.peer_client_cert_file, &settings.peer_client_key_file],
        )?,
        authority: Some(Authority { certificates, revocations }),
        protocol: protocol.clone(),
        allowed: allowed_names(settings)?,
        check_caller_host: settings.peer_skip_client_san_verification != Some(true),
    }))
}

/// Returns a warning if the settings restrict the certificates of members, which are not verified
/// without `peer-cert-file`. etcd ignores these settings too, so that it is not an error.
fn ignored_warning(settings: &Settings) -> Option<String> {
    let is_file = |path: &Option<String>| file(path).is_some();
    let is_list = |list: &Option<WordList>| list.as_ref().is_some_and(|list| !list.0.is_empty());
    let given = [
        ("peer-trusted-ca-file", is_file(&settings.peer_trusted_ca_file)),
        ("peer-client-cert-auth", settings.peer_client_cert_auth == Some(true)),
        ("peer-crl-file", is_file(&settings.peer_crl_file)),
        ("peer-cert-allowed-cn", is_list(&settings.peer_cert_allowed_cn)),
        ("peer-cert-allowed-hostname", is_list(&settings.peer_cert_allowed_hostname)),
    ];
    let given = given.iter().filter(|(_, is_given)| *is_given);
    let given = given.map(|(name, _)| format!("--{name}")).collect::<Vec<_>>().join(", ");
    (!given.is_empty()).then(|| {
        format!(
            "without --peer-cert-file, anyone who reaches the peer port is accepted without a \
             certificate, and these settings are ignored: {given}; to put them in force, set \
             --peer-cert-file and use https:// URLs for peers"
        )
    })
}

/// Returns a new certificate, which other members do not verify.
fn automatic(
    settings: &Settings,
    protocol: &Protocol,
    urls: &[HttpUrl],
) -> Result<PeerTls, ConfigError> {
    let hosts = urls.iter().map(|url| url.host().to_owned()).collect();
    let made = self_signed(hosts, years(given!(settings.self_signed_cert_validity))?)
        .map_err(|error| ConfigError::Tls(format!("cannot generate a certificate: {error}")))?;
    Ok(PeerTls {
        node: None,
        identity: Identity { certificate: Pem::text(made.certificate), key: Pem::text(made.key) },
        client_identity: None,
        authority: None,
        protocol: protocol.clone(),
        allowed: AllowedNames::Any,
        check_caller_host: false,
    })
}

fn allowed_names(settings: &Settings) -> Result<AllowedNames, ConfigError> {
    let list = |list: &Option<WordList>| list.clone().map_or(Vec::new(), |WordList(words)| words);
    let names = list(&settings.peer_cert_allowed_cn);
    let hosts = list(&settings.peer_cert_allowed_hostname);
    match (names.is_empty(), hosts.is_empty()) {
        (true, true) => Ok(AllowedNames::Any),
        (false, true) => Ok(AllowedNames::CommonNames(names)),
        (true, false) => Ok(AllowedNames::Hosts(hosts)),
        (false, false) => {
            let settings = ["peer-cert-allowed-cn", "peer-cert-allowed-hostname"];
            Err(ConfigError::Exclusive { settings })
        }
    }
}

/// Returns a certificate with its key, or `None` if neither is set.
pub(super) fn identity(
    names: [&'static str; 2],
    [certificate, key]: [&Option<String>; 2],
) -> Result<Option<Identity>, ConfigError> {
    let [certificate_name, key_name] = names;
    match (file(certificate), file(key)) {
        (None, None) => Ok(None),
        (Some(certificate), Some(key)) => Ok(Some(Identity { certificate, key })),
        (Some(_), None) => {
            Err(ConfigError::Requires { given: certificate_name, missing: key_name })
        }
        (None, Some(_)) => {
            Err(ConfigError::Requires { given: key_name, missing: certificate_name })
        }
    }
}

/// Returns a file. As in etcd, an empty name is the same as none.
pub(super) fn file(path: &Option<String>) -> Option<Pem> {
    path.as_ref().filter(|path| !path.is_empty()).map(Pem::file)
}

/// Returns the settings that [`protocol`] and [`peer_tls`] resolve to these values.
pub(super) fn to_settings(protocol: &Protocol, peer: Option<&PeerTls>) -> Settings {
    let words = |words: Vec<String>| (!words.is_empty()).then_some(WordList(words));
    let settings = Settings {
        tls_min_version: Some(protocol.min().to_string()),
        tls_max_version: Some(protocol.max().to_string()),
        cipher_suites: words(protocol.suites().iter().map(ToString::to_string).collect()),
        ..Settings::default()
    };
    let Some(peer) = peer else { return settings };
    let Some(authority) = &peer.authority else {
        return Settings { peer_auto_tls: Some(true), ..settings };
    };
    let client = peer.client_identity.as_ref();
    let (names, hosts) = match peer.allowed.clone() {
        AllowedNames::Any => (Vec::new(), Vec::new()),
        AllowedNames::CommonNames(names) => (names, Vec::new()),
        AllowedNames::Hosts(hosts) => (Vec::new(), hosts),
    };
    Settings {
        peer_cert_file: path(&peer.identity.certificate),
        peer_key_file: path(&peer.identity.key),
        peer_client_cert_file: client.and_then(|it| path(&it.certificate)),
        peer_client_key_file: client.and_then(|it| path(&it.key)),
        peer_trusted_ca_file: path(&authority.certificates),
        peer_client_cert_auth: Some(true),
        peer_crl_file: authority.revocations.as_ref().and_then(path),
        peer_cert_allowed_cn: words(names),
        peer_cert_allowed_hostname: words(hosts),
        peer_skip_client_san_verification: Some(!peer.check_caller_host),
        ..settings
    }
}

fn path(pem: &Pem) -> Option<String> {
    match pem {
        Pem::File(path) => Some(path.display().to_string()),
        Pem::Text(_) => None,
    }
}
