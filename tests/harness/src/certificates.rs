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
