//! Verifies the certificates that Go, and therefore etcd, accepts although `webpki` does not:
//!
//! | certificate | usually made by | accepted if |
//! |---|---|---|
//! | any | | it is itself among the trusted ones |
//! | marked as an authority | `openssl req -x509` | a trusted authority has signed it |
//! | X.509 version 1 | `openssl x509 -req` without extensions | a trusted authority has signed it |
//!
//! No intermediate certificates are followed. Dates, purposes and revocations apply as usual.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Version};

use crate::Version;
use crate::algorithms::{Signed, check_key, fits, supported};
use crate::certificate::parse;

/// The side that presents a certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Client,
    Server,
}

/// The trusted certificates.
#[derive(Debug)]
pub(crate) struct Trusted(pub(crate) Vec<CertificateDer<'static>>);

impl Trusted {
    /// Returns a reason for each authority whose signatures cannot be verified.
    pub(crate) fn unusable(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|der| check_key(&parse(der).ok()?).err())
    }

    /// Verifies a certificate that `webpki` has refused. Fails with `refusal` unless the table in
    /// the module documentation applies.
    pub(crate) fn verify(
        &self,
        der: &CertificateDer<'_>,
        side: Side,
        now: UnixTime,
        refusal: Error,
    ) -> Result<(), Error> {
        let Ok(certificate) = parse(der) else { return Err(refusal) };
        if !self.0.iter().any(|trusted| trusted == der) {
            if !certificate.is_ca() && certificate.version() != X509Version::V1 {
                return Err(refusal);
            }
            let mut authorities = self.0.iter().filter_map(|it| parse(it).ok());
            if !authorities.any(|authority| has_issued(&authority, &certificate)) {
                return Err(CertificateError::UnknownIssuer.into());
            }
        }
        Ok(check_use(&certificate, side, now)?)
    }
}

/// Returns whether `authority` may issue certificates for any name, and has issued this one.
fn has_issued(authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let signed = Signed::parse(certificate.as_raw());
    authority.subject().as_raw() == certificate.issuer().as_raw()
        && (authority.is_ca() || authority.version() == X509Version::V1)
        && matches!(authority.name_constraints(), Ok(None))
        && signed.and_then(|signed| signed.is_by(authority.public_key())) == Some(true)
}

/// Checks the dates and the extensions (RFC 5280 §6.1.3, §4.2).
fn check_use(
    certificate: &X509Certificate<'_>,
    side: Side,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    for extension in certificate.extensions() {
        match (extension.parsed_extension(), side) {
            (ParsedExtension::ExtendedKeyUsage(uses), Side::Client) if uses.client_auth => {}
            (ParsedExtension::ExtendedKeyUsage(uses), Side::Server) if uses.server_auth => {}
            (ParsedExtension::ExtendedKeyUsage(_), _) => {
                return Err(CertificateError::InvalidPurpose);
            }
            (ParsedExtension::ParseError { .. }, _) => return Err(CertificateError::BadEncoding),
            (
                ParsedExtension::BasicConstraints(_)
                | ParsedExtension::KeyUsage(_)
                | ParsedExtension::SubjectAlternativeName(_),
                _,
            ) => {}
            _ if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => {}
        }
    }
    Ok(())
}

/// Verifies the signature of a handshake. `webpki` cannot read the key of a certificate of version 1.
pub(crate) fn verify_handshake(
    version: Version,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let algorithms = supported();
    let old = parse(certificate).ok().filter(|it| it.version() == X509Version::V1);
    match (version, old.as_ref().map(|it| it.public_key())) {
        (Version::Tls12, None) => verify_tls12_signature(message, certificate, signed, &algorithms),
        (Version::Tls13, None) => verify_tls13_signature(message, certificate, signed, &algorithms),
        (Version::Tls13, Some(key)) => {
            verify_tls13_signature_with_raw_key(message, &key.raw.into(), signed, &algorithms)
        }
        (Version::Tls12, Some(key)) => {
            let of_scheme = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
            let algorithm = of_scheme.and_then(|(_, all)| all.iter().find(|it| fits(**it, key)));
            let algorithm = algorithm.ok_or(CertificateError::BadSignature)?;
            algorithm
                .verify_signature(&key.subject_public_key.data, message, signed.signature())
                .map_err(|_| CertificateError::BadSignature)?;
            Ok(HandshakeSignatureValid::assertion())
        }
    }
}
