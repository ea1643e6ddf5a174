//! Certificates, made anew for each test.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

pub use rcgen;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList,
    CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, RevokedCertParams, date_time_ymd,
};

/// A certificate authority.
pub struct Issuer {
    issuer: CertifiedIssuer<'static, KeyPair>,
    next_serial: AtomicU64,
}

impl Issuer {
    /// Creates an authority with this common name.
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        set_names(&mut params, name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("signed");
        Self { issuer, next_serial: AtomicU64::new(1) }
    }

    /// Returns the certificate of the authority.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a certificate with the next serial number, which begins at 1. Returns the texts of
    /// the certificate and of its key.
    pub fn issue(&self, change: impl FnOnce(&mut CertificateParams)) -> [String; 2] {
        let mut params = CertificateParams::default();
        params.serial_number = Some(self.next_serial.fetch_add(1, Ordering::Relaxed).into());
        change(&mut params);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("signed");
        [certificate.pem(), key.serialize_pem()]
    }

    /// Returns a list that revokes the certificates with these serial numbers.
    pub fn revocations(&self, serials: &[u64]) -> CertificateRevocationList {
        let revoked = |&serial: &u64| RevokedCertParams {
            serial_number: serial.into(),
            revocation_time: date_time_ymd(2024, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2024, 1, 1),
            next_update: date_time_ymd(2124, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).expect("signed")
    }

    /// Returns the text of [`revocations`](Self::revocations).
    pub fn revoke(&self, serials: &[u64]) -> String {
        self.revocations(serials).pem().expect("encoded")
    }

    /// Writes the certificate of the authority to `NAME.crt`.
    pub fn write_own(&self, dir: &Path, name: &str) {
        replace(&dir.join(format!("{name}.crt")), &self.pem());
    }

    /// Writes a certificate with this common name to `NAME.crt`, and its key to `NAME.key`.
    pub fn write(&self, dir: &Path, name: &str, hosts: &[&str]) {
        let [certificate, key] = self.issue(|params| set_names(params, name, hosts));
        replace(&dir.join(format!("{name}.key")), &key);
        replace(&dir.join(format!("{name}.crt")), &certificate);
    }
}

/// Sets the common name of a certificate, and adds host names or IP addresses.
pub fn set_names(params: &mut CertificateParams, common_name: &str, hosts: &[&str]) {
    let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
    let hosts = CertificateParams::new(hosts).expect("valid names").subject_alt_names;
    params.subject_alt_names.extend(hosts);
    params.distinguished_name.push(DnType::CommonName, common_name);
}

/// Replaces a file atomically, so that no reader sees a half.
fn replace(path: &Path, text: &str) {
    let new = path.with_added_extension("new");
    fs::write(&new, text).expect("written");
    fs::rename(new, path).expect("renamed");
}

/// Makes certificates with the program `openssl`, which knows more kinds than `rcgen`.
#[derive(Clone, Copy)]
pub struct OpenSsl<'a>(pub &'a Path);

impl OpenSsl<'_> {
    /// Returns whether `openssl` is older than OpenSSL 3, or absent, and then calls [`skip`](crate::skip).
    /// On a Mac it is LibreSSL, which lacks Ed25519 and many options.
    pub fn is_missing() -> bool {
        let output = crate::command("openssl").arg("version").output();
        let version = String::from_utf8(output.map_or(Vec::new(), |output| output.stdout));
        let major = |text: String| text.strip_prefix("OpenSSL ")?.split('.').next()?.parse().ok();
        let is_missing = version.ok().and_then(major) < Some(3_u32);
        if is_missing {
            crate::skip("openssl is not OpenSSL 3 or later");
        }
        is_missing
    }

    /// Runs `openssl` in the directory. Spaces separate the arguments.
    pub fn run(self, args: &str) {
        let mut openssl = crate::command("openssl");
        crate::run_to_end(openssl.args(args.split_whitespace()).current_dir(self.0)).succeeded();
    }

    /// Writes `NAME.key` and the self-signed authority `NAME.crt`. `key` is a value of `-newkey`, or
    /// a curve such as `P-256`. `more` has further arguments of `openssl req`.
    pub fn authority(self, name: &str, key: &str, more: &str) {
        let authority = "-x509 -addext basicConstraints=critical,CA:TRUE";
        self.request(name, key, &format!("{authority} -out {name}.crt {more}"));
    }

    /// Writes `NAME.key`, and `NAME.crt` with the signature of `issuer`. `extensions` has the lines
    /// of an extension file, and `more` has further arguments of `openssl x509`.
    pub fn issue(self, name: &str, key: &str, issuer: &str, extensions: &str, more: &str) {
        self.request(name, key, &format!("-new -out {name}.csr"));
        fs::write(self.0.join("extensions"), extensions).expect("written");
        let file = if extensions.is_empty() { "" } else { "-extfile extensions" };
        self.run(&format!(
            "x509 -req -in {name}.csr -CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial {file} \
             -out {name}.crt {more}"
        ));
    }

    fn request(self, name: &str, key: &str, more: &str) {
        // The configuration of the system would add extensions.
        fs::write(self.0.join("req.cnf"), "[req]\ndistinguished_name=dn\n[dn]\n").expect("written");
        let curve = if key.starts_with("P-") { "ec -pkeyopt ec_paramgen_curve:" } else { "" };
        self.run(&format!(
            "req -config req.cnf -nodes -newkey {curve}{key} -keyout {name}.key -subj /CN={name} {more}"
        ));
    }
}
