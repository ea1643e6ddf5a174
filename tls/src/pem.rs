//! Loads certificates, keys, certificate authorities (CAs) and revocation lists (CRLs) in PEM
//! format.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::algorithms::{check_extensions, check_key, check_own_key, check_signature, provider};
use crate::blocks::{has_binary_data, normalize_pem};
use crate::certificate::parse;
use crate::revoked::Revocations;
use crate::trusted::Trusted;
use crate::{PeerCertificate, TlsError};

/// The first byte of a sequence in DER format.
const SEQUENCE: u8 = 0x30;

/// The advice for a file with revocation lists in both forms.
pub(crate) const CONVERT: &str =
    "convert each binary list with: openssl crl -inform DER -outform PEM";

/// Text in PEM format: a file, which is read again when it changes, or a constant.
#[derive(Clone, PartialEq, Eq)]
pub enum Pem {
    /// A file.
    File(PathBuf),
    /// The text itself.
    Text(Arc<[u8]>),
}

impl Pem {
    /// Returns the content of a file, which is read when it is needed.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self::File(path.into())
    }

    /// Returns constant text.
    pub fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Text(text.as_ref().into())
    }

    fn name(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::Text(_) => "the PEM text".to_owned(),
        }
    }

    fn read(&self) -> Result<Arc<[u8]>, TlsError> {
        match self {
            Self::Text(text) => Ok(Arc::clone(text)),
            Self::File(path) => match std::fs::read(path) {
                Ok(text) => Ok(text.into()),
                Err(error) => Err(TlsError::Read { path: self.name(), error }),
            },
        }
    }

    pub(crate) fn invalid(&self, reason: impl fmt::Display) -> TlsError {
        TlsError::Invalid { source_name: self.name(), reason: reason.to_string() }
    }

    /// Returns all items of one kind, at least one.
    fn items<T: PemObject>(&self, expected: &'static str) -> Result<Vec<T>, TlsError> {
        self.items_in(&self.read()?, expected)
    }

    fn items_in<T: PemObject>(
        &self,
        text: &[u8],
        expected: &'static str,
    ) -> Result<Vec<T>, TlsError> {
        let blocks = normalize_pem(text).map_err(|reason| self.invalid(reason))?;
        // The parser would skip these forms of a certificate.
        if ["TRUSTED", "X509"].iter().any(|form| blocks.contains(&format!("{form} CERTIFICATE-"))) {
            return Err(self.invalid(
                "it has a TRUSTED CERTIFICATE or an X509 CERTIFICATE; convert each with: openssl x509",
            ));
        }
        let items: Result<Vec<T>, _> = T::pem_slice_iter(blocks.as_bytes()).collect();
        let items = items.map_err(|error| self.invalid(error))?;
        if items.is_empty() {
            return Err(TlsError::Missing { source_name: self.name(), expected });
        }
        Ok(items)
    }

    /// Returns the first private key.
    fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let text = self.read()?;
        let keys = self.items_in::<PrivateKeyDer<'static>>(&text, "private key");
        keys.map(|mut keys| keys.swap_remove(0)).map_err(|error| {
            // PKCS #8 has this word in its label, and the older form in a header.
            if String::from_utf8_lossy(&text).contains("ENCRYPTED") {
                self.invalid("its private key is encrypted; decrypt it with: openssl pkey")
            } else {
                error
            }
        })
    }

    /// Returns all revocation lists in DER format, one after the other.
    fn revocation_lists(&self) -> Result<Vec<u8>, TlsError> {
        let text = self.read()?;
        // etcd reads lists in binary form (DER), which begin with the tag of a sequence.
        if text.first() == Some(&SEQUENCE) {
            return Ok(text.to_vec());
        }
        if has_binary_data(&text) {
            return Err(self.invalid(format!("it has both text and binary data; {CONVERT}")));
        }
        let lists: Vec<CertificateRevocationListDer<'_>> =
            self.items_in(&text, "revocation list")?;
        // The parser skips a list with another label.
        if String::from_utf8_lossy(&text).matches("CRL-----").count() > 2 * lists.len() {
            return Err(self.invalid(
                "a revocation list cannot be read; each must begin with a line that has only \
                 -----BEGIN X509 CRL-----",
            ));
        }
        Ok(lists.iter().flat_map(|list| list.iter().copied()).collect())
    }
}

/// Keys are secret, so constant text is not printed.
impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
            Self::Text(_) => f.write_str("Text(..)"),
        }
    }
}

/// A check of this side's own certificate. The error is the reason why it cannot be used.
type Accepts = dyn Fn(&PeerCertificate) -> Result<(), String> + Send + Sync;

/// A certificate with its private key.
#[doc(alias("key pair", "KeyPair"))]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The certificate, followed by any intermediate certificates.
    pub certificate: Pem,
    /// The private key.
    pub key: Pem,
}

impl Identity {
    /// Returns the certificates and the key, if `accepts` accepts the certificate.
    pub(crate) fn load(&self, accepts: &Accepts) -> Result<CertifiedKey, TlsError> {
        let chain = self.certificate.items("certificate")?;
        let invalid = |reason| self.certificate.invalid(reason);
        accepts(&PeerCertificate::new(chain.clone())).map_err(invalid)?;
        let certificate = parse(&chain[0]).map_err(|error| invalid(error.to_string()))?;
        let key = self.key.private_key()?;
        let key = provider().key_provider.load_private_key(key).map_err(|error| {
            check_own_key(&certificate).map_or_else(invalid, |()| self.key.invalid(error))
        })?;
        // rustls would compare them too, but it cannot parse a certificate of version 1.
        if key.public_key().is_some_and(|key| *key != *certificate.public_key().raw) {
            let key = self.key.name();
            return Err(invalid(format!("it does not belong to the private key in {key}")));
        }
        Ok(CertifiedKey::new(chain, key))
    }
}

/// The certificate authorities (CAs) that must have signed the peer's certificate.
#[doc(alias("CA", "trust anchor", "root certificate"))]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    /// The certificates of one or more authorities.
    pub certificates: Pem,
    /// Revocation lists of these authorities in PEM format, or one list in DER format. Certificates
    /// without a list are accepted.
    #[doc(alias = "CRL")]
    pub revocations: Option<Pem>,
}

impl Authority {
    /// Returns the authorities that the operating system trusts.
    ///
    /// # Errors
    /// Fails if their file is not found.
    pub fn system() -> Result<Self, TlsError> {
        let file = openssl_probe::probe().cert_file.ok_or(TlsError::NoSystemAuthorities)?;
        Ok(Self { certificates: Pem::File(file), revocations: None })
    }

    pub(crate) fn sources(&self) -> impl Iterator<Item = &Pem> {
        [&self.certificates].into_iter().chain(&self.revocations)
    }

    /// Checks that the algorithms between this authority and the certificate of `identity` are
    /// supported. Nodes that verify each other call this for their own certificates, so that they
    /// fail at the start and not in every handshake.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or with the first key or signature that is not supported.
    pub fn check_algorithms(&self, identity: &Identity) -> Result<(), TlsError> {
        let trusted: Vec<CertificateDer<'_>> = self.certificates.items("certificate")?;
        let chain: Vec<CertificateDer<'_>> = identity.certificate.items("certificate")?;
        if let Some(Ok(own)) = chain.first().map(|der| parse(der)) {
            check_extensions(&own).map_err(|reason| identity.certificate.invalid(reason))?;
        }
        for der in chain.iter().take_while(|der| !trusted.contains(der)) {
            let Ok(certificate) = parse(der) else { break };
            let issuers = trusted.iter().filter_map(|der| parse(der).ok());
            let issuers = issuers.filter(|it| it.subject() == certificate.issuer());
            // During a rotation, several authorities have the same name.
            let issuer = issuers.map(|it| check_key(&it)).reduce(Result::or);
            let issuer = issuer.transpose().map_err(|reason| self.certificates.invalid(reason))?;
            let checked = check_key(&certificate).and_then(|()| check_signature(&certificate));
            checked.map_err(|reason| identity.certificate.invalid(reason))?;
            if issuer.is_some() {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn trusted(&self) -> Result<Trusted, TlsError> {
        let trusted = Trusted::new(&self.certificates.items("certificate")?);
        trusted.map_err(|reason| self.certificates.invalid(reason))
    }

    pub(crate) fn revocations(&self, trusted: &Trusted) -> Result<Revocations, TlsError> {
        let Some(file) = &self.revocations else { return Ok(Revocations::default()) };
        let revocations =
            Revocations::new(trusted.certificates().to_vec(), &file.revocation_lists()?);
        revocations.map_err(|error| file.invalid(error))
    }
}
