//! Makes certificates: an authority, those that it signs for members and clients, and its list of
//! revoked ones. Keys are ECDSA P-256.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kontiki::NodeId;
use kontiki::kontiki_grpc::{CALLER_URI, node_uri};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData as _, RevokedCertParams, SanType,
    SerialNumber, date_time_ymd,
};
use time::OffsetDateTime;
use x509_parser::prelude::{CertificateRevocationList, FromDer, GeneralName, Pem, parse_x509_pem};
use x509_parser::revocation_list::RevokedCertificate;
use x509_parser::x509::SubjectPublicKeyInfo;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long before now a certificate becomes valid, for machines whose clocks are behind.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3600);
/// The validity of a revocation list. Nodes use an expired one too.
const LIST_DAYS: u32 = 3650;

/// A certificate and its private key, in PEM format.
pub struct CertificateAndKey {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
    /// The day after which the certificate is no longer valid.
    pub valid_until: String,
}

/// The holder of a certificate.
pub enum Holder {
    /// A member. The certificate serves other members, clients and the connections to members.
    Member {
        /// The name, which becomes the common name.
        name: String,
        /// The id. `None`: the certificate names hosts only.
        id: Option<NodeId>,
        /// The DNS names and IP addresses at which it is reached.
        hosts: Vec<String>,
    },
    /// A client. The user name becomes the common name.
    Client(String),
}

/// Makes the certificate of a new authority.
pub fn new_authority(name: &str, days: u32) -> Result<CertificateAndKey, Error> {
    let mut params = params(name, days);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let valid_until = params.not_after.date().to_string();
    let issuer =
        CertifiedIssuer::self_signed(params, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)?;
    let (certificate, key) = (issuer.pem(), issuer.key().serialize_pem());
    Ok(CertificateAndKey { certificate, key, valid_until })
}

/// An authority that signs certificates.
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// Loads the certificate and the key in PEM format.
    pub fn load(certificate: &str, key: &str) -> Result<Self, Error> {
        Issuer::from_ca_cert_pem(certificate, KeyPair::from_pem(key)?).map(Self)
    }

    /// Makes a certificate for `holder`.
    pub fn issue(&self, holder: Holder, days: u32) -> Result<CertificateAndKey, Error> {
        let params = match holder {
            Holder::Client(name) => params(&name, days),
            Holder::Member { name, id, hosts } => {
                let mut params = params(&name, days);
                params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
                if let Some(id) = id {
                    params.subject_alt_names.push(SanType::URI(node_uri(id).try_into()?));
                }
                params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
                params
            }
        };
        self.sign(params)
    }

    /// Makes a certificate that allows only the commands and queries of an embedded service.
    pub fn issue_for_caller(&self, name: &str, days: u32) -> Result<CertificateAndKey, Error> {
        let mut params = params(name, days);
        params.subject_alt_names.push(SanType::URI(CALLER_URI.try_into()?));
        self.sign(params)
    }

    fn sign(&self, mut params: CertificateParams) -> Result<CertificateAndKey, Error> {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.0)?.pem();
        let valid_until = params.not_after.date().to_string();
        Ok(CertificateAndKey { certificate, key: key.serialize_pem(), valid_until })
    }

    /// Returns the serial number of a certificate in PEM format. Fails if it cannot be revoked: the
    /// error continues a sentence that begins with the name of the file.
    pub fn serial(&self, certificate: &str) -> Result<SerialNumber, &'static str> {
        let nothing = "contains no certificate; pass the .crt file";
        let pem = certificate_in(certificate).ok_or(nothing)?;
        let certificate = pem.parse_x509().map_err(|_| nothing)?;
        let own = self.0.key().subject_public_key_info();
        let (_, own) = SubjectPublicKeyInfo::from_der(&own)
            .map_err(|_| "cannot be compared with the authority")?;
        if certificate.public_key().subject_public_key == own.subject_public_key {
            return Err("is the authority itself, which cannot be revoked; replace the authority");
        }
        match certificate.verify_signature(Some(&own)) {
            Ok(()) => Ok(SerialNumber::from_slice(certificate.raw_serial())),
            Err(_) => Err("is from another authority; pass the directory of that one as --dir"),
        }
    }

    /// Makes a list of revoked certificates in PEM format: those with the serial numbers `serials`,
    /// and those in the list `previous`.
    pub fn revoke(&self, serials: Vec<SerialNumber>, previous: &str) -> Result<String, String> {
        let mut revoked_certs = revoked(previous)?;
        for serial_number in serials {
            if !revoked_certs.iter().any(|revoked| revoked.serial_number == serial_number) {
                revoked_certs.push(RevokedCertParams {
                    serial_number,
                    revocation_time: now(),
                    reason_code: None,
                    invalidity_date: None,
                });
            }
        }
        self.list(revoked_certs).map_err(|error| error.to_string())
    }

    /// Makes a list without revoked certificates in PEM format.
    pub fn revoke_none(&self) -> Result<String, Error> {
        self.list(Vec::new())
    }

    fn list(&self, revoked_certs: Vec<RevokedCertParams>) -> Result<String, Error> {
        let params = CertificateRevocationListParams {
            this_update: now(),
            next_update: now() + DAY * LIST_DAYS,
            crl_number: SerialNumber::from(now().unix_timestamp().unsigned_abs()),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0)?.pem()
    }
}

/// Makes a certificate that no authority has signed, for `--auto-tls` and `--peer-auto-tls`.
pub fn self_signed(hosts: Vec<String>, years: u32) -> Result<CertificateAndKey, Error> {
    let mut params = params("kontiki", years * 365);
    params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.self_signed(&key)?.pem();
    let valid_until = params.not_after.date().to_string();
    Ok(CertificateAndKey { certificate, key: key.serialize_pem(), valid_until })
}

fn params(name: &str, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = now() - CLOCK_TOLERANCE;
    params.not_after = now() + DAY * days;
    params
}

/// Returns the id of the member in a certificate in PEM format. `None`: it names hosts only.
pub fn member_in(certificate: &str) -> Result<Option<NodeId>, String> {
    let pem = certificate_in(certificate).ok_or("it contains no certificate")?;
    let certificate = pem.parse_x509().map_err(|error| error.to_string())?;
    let names = certificate.subject_alternative_name().map_err(|error| error.to_string())?;
    let id = |name: &GeneralName<'_>| {
        let GeneralName::URI(uri) = name else { return None };
        let id = NodeId::new(u64::from_str_radix(uri.rsplit(':').next()?, 16).ok()?)?;
        (*uri == node_uri(id)).then_some(id)
    };
    Ok(names.and_then(|names| names.value.general_names.iter().find_map(id)))
}

/// Returns the first certificate in a text in PEM format.
fn certificate_in(text: &str) -> Option<Pem> {
    Pem::iter_from_buffer(text.as_bytes()).flatten().find(|pem| pem.label == "CERTIFICATE")
}

/// Returns the entries of a revocation list in PEM format.
fn revoked(list: &str) -> Result<Vec<RevokedCertParams>, String> {
    let (_, pem) = parse_x509_pem(list.as_bytes()).map_err(|error| error.to_string())?;
    let (_, list) =
        CertificateRevocationList::from_der(&pem.contents).map_err(|error| error.to_string())?;
    let entry = |entry: &RevokedCertificate<'_>| RevokedCertParams {
        serial_number: SerialNumber::from_slice(entry.raw_serial()),
        revocation_time: entry.revocation_date.to_datetime(),
        reason_code: None,
        invalidity_date: None,
    };
    Ok(list.iter_revoked_certificates().map(entry).collect())
}

fn now() -> OffsetDateTime {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    date_time_ymd(1970, 1, 1) + since_epoch
}
