//! The supported key types and signature algorithms, with checks that explain why a certificate is
//! not supported.

use std::ops::RangeInclusive;

use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::asn1_rs::{Any, FromDer, Oid};
use x509_parser::objects::{oid_registry, oid2sn};
use x509_parser::prelude::{SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::PublicKey;

#[cfg(feature = "all-curves")]
pub(crate) use crate::curves::provider;
#[cfg(not(feature = "all-curves"))]
pub(crate) use ring_provider as provider;

/// The sizes of RSA keys whose signatures can be verified.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

const CURVES: &str = if cfg!(feature = "all-curves") {
    "P-256, P-384 or P-521"
} else {
    "P-256 or P-384 (P-521 needs the feature all-curves of kontiki-tls)"
};
const HASHES: &str = if cfg!(feature = "all-curves") {
    "SHA-256, SHA-384 or SHA-512"
} else {
    "SHA-256 or SHA-384 (ECDSA with SHA-512 needs the feature all-curves of kontiki-tls)"
};

/// A signature with the bytes that it covers.
pub(crate) struct Signed<'a> {
    pub(crate) message: &'a [u8],
    /// The content of the algorithm identifier.
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    /// Splits a certificate or a revocation list (RFC 5280 §4.1, §5.1).
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let (all, _) = element(der)?;
        let (_, rest) = element(all)?;
        let message = &all[..all.len() - rest.len()];
        let (algorithm, rest) = element(rest)?;
        // A bit string begins with its number of unused bits.
        let signature = element(rest)?.0.strip_prefix(&[0])?;
        Some(Self { message, algorithm, signature })
    }

    /// Returns whether `key` has made the signature, or `None` if that cannot be verified.
    pub(crate) fn is_by(&self, key: &SubjectPublicKeyInfo<'_>) -> Option<bool> {
        let algorithm = self.algorithms().find(|algorithm| fits(*algorithm, key))?;
        let key = &key.subject_public_key.data;
        Some(algorithm.verify_signature(key, self.message, self.signature).is_ok())
    }

    /// Returns whether the algorithm of the signature is supported.
    pub(crate) fn is_supported(&self) -> bool {
        self.algorithms().next().is_some()
    }

    fn algorithms(&self) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        let all = supported().all.iter().copied();
        all.filter(|algorithm| *algorithm.signature_alg_id() == *self.algorithm)
    }
}

/// Returns the algorithms of `ring`.
#[allow(deprecated, reason = "since rustls 0.23.48, because ring has no post-quantum algorithms")]
pub(crate) fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

pub(crate) fn supported() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

/// Returns whether `algorithm` is one for this kind of key.
pub(crate) fn fits(
    algorithm: &dyn SignatureVerificationAlgorithm,
    key: &SubjectPublicKeyInfo<'_>,
) -> bool {
    let kind = element(key.raw).and_then(|(content, _)| element(content));
    kind.is_some_and(|(kind, _)| *algorithm.public_key_alg_id() == *kind)
}

/// Checks that signatures of the certificate's key can be verified.
pub(crate) fn check_key(certificate: &X509Certificate<'_>) -> Result<(), String> {
    let key = certificate.public_key();
    let is_known = supported().all.iter().any(|algorithm| fits(*algorithm, key));
    match is_known && rsa_bits(key).is_none_or(|bits| RSA_BITS.contains(&bits)) {
        true => Ok(()),
        false => Err(unsupported_key(certificate)),
    }
}

/// Checks that the algorithm of the certificate's signature is supported.
pub(crate) fn check_signature(certificate: &X509Certificate<'_>) -> Result<(), String> {
    if Signed::parse(certificate.as_raw()).is_some_and(|signed| signed.is_supported()) {
        return Ok(());
    }
    let subject = certificate.subject();
    let algorithm = name(&certificate.signature_algorithm.algorithm);
    Err(format!(
        "the certificate {subject} is signed with {algorithm}, which is not supported; issue it \
         again with {HASHES}"
    ))
}

/// Checks that a peer can accept the certificate's critical extensions and extended key usage.
pub(crate) fn check_extensions(certificate: &X509Certificate<'_>) -> Result<(), String> {
    // Key usage, names, basic and name constraints, distribution points, and extended key usage.
    const HANDLED: [&str; 6] =
        ["2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.30", "2.5.29.31", "2.5.29.37"];
    let subject = certificate.subject();
    let mut critical = certificate.extensions().iter().filter(|it| it.critical).map(|it| &it.oid);
    if let Some(oid) = critical.find(|oid| !HANDLED.contains(&oid.to_id_string().as_str())) {
        return Err(format!(
            "the certificate {subject} has the critical extension {}, which is not supported; issue \
             it again without that mark",
            name(oid)
        ));
    }
    match certificate.extended_key_usage() {
        Ok(Some(usage)) if !usage.value.server_auth && !usage.value.client_auth => Err(format!(
            "the extended key usage of the certificate {subject} has neither serverAuth nor \
             clientAuth; issue it again with them"
        )),
        _ => Ok(()),
    }
}

/// Checks that this endpoint can sign with the key of its own certificate.
pub(crate) fn check_own_key(certificate: &X509Certificate<'_>) -> Result<(), String> {
    check_key(certificate)?;
    match rsa_bits(certificate.public_key()) {
        None | Some(2048 | 3072 | 4096) => Ok(()),
        Some(_) => Err(unsupported_key(certificate)),
    }
}

fn unsupported_key(certificate: &X509Certificate<'_>) -> String {
    let (subject, key) = (certificate.subject(), certificate.public_key());
    let curve = key.algorithm.parameters.as_ref().and_then(|it| it.as_oid().ok());
    let kind = match rsa_bits(key) {
        Some(bits) => format!("RSA with {bits} bits"),
        None => name(curve.as_ref().unwrap_or(&key.algorithm.algorithm)),
    };
    format!(
        "the key of the certificate {subject} is {kind}, which is not supported; use RSA with \
         2048, 3072 or 4096 bits, Ed25519, or ECDSA with {CURVES}"
    )
}

fn rsa_bits(key: &SubjectPublicKeyInfo<'_>) -> Option<usize> {
    let Ok(PublicKey::RSA(key)) = key.parsed() else { return None };
    let at = key.modulus.iter().position(|byte| *byte != 0)?;
    Some((key.modulus.len() - at) * 8 - key.modulus[at].leading_zeros() as usize)
}

/// Returns the name of an algorithm or a curve, or else its number.
fn name(oid: &Oid<'_>) -> String {
    let number = oid.to_id_string();
    let known = match number.as_str() {
        "1.2.840.10045.4.1" => "ecdsa-with-SHA1",
        "1.3.132.0.10" => "secp256k1",
        "1.3.132.0.33" => "P-224",
        "1.3.132.0.35" => "P-521",
        number => oid2sn(oid, oid_registry()).unwrap_or(number),
    };
    known.to_owned()
}

/// Returns the content of the first DER element, and the bytes after it.
fn element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    Any::from_der(der).ok().map(|(rest, element)| (element.data, rest))
}
