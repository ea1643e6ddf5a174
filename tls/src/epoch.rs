//! A workaround for `webpki`, so that it builds chains with certificates whose `notBefore` is
//! before 1970.
//!
//! `webpki` cannot parse such a date, and Go accepts it. So `webpki` gets a copy of the certificate that
//! is valid from the beginning of 1970, which means the same today. When it verifies the signature of the
//! copy, the original bytes are verified instead.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use crate::algorithms::Signed;
use crate::certificate::parse;

/// The beginning of 1970 as a `GeneralizedTime`. A `UTCTime` lacks the first two digits.
const EPOCH: &[u8] = b"19700101000000Z";

/// Certificates with their copies for `webpki`.
#[derive(Debug)]
pub(crate) struct EpochCopies<'a> {
    originals: Vec<&'a CertificateDer<'a>>,
    pub(crate) copies: Vec<CertificateDer<'a>>,
}

/// A signature algorithm that is given the signed bytes of a copy, and verifies those of its
/// original.
#[derive(Debug)]
pub(crate) struct OriginalVerifier<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    certificates: &'a EpochCopies<'a>,
}

impl<'a> EpochCopies<'a> {
    pub(crate) fn new(originals: Vec<&'a CertificateDer<'a>>) -> Self {
        let copy = |der: &&CertificateDer<'a>| from_epoch(der).unwrap_or_else(|| (*der).clone());
        Self { copies: originals.iter().map(copy).collect(), originals }
    }

    pub(crate) fn adapt(
        &'a self,
        algorithm: &'static dyn SignatureVerificationAlgorithm,
    ) -> OriginalVerifier<'a> {
        OriginalVerifier { algorithm, certificates: self }
    }

    /// Returns the signed part of the certificate whose copy has this signed part.
    fn original(&self, message: &[u8]) -> Option<&'a [u8]> {
        let is_copy = |copy: &CertificateDer<'_>| {
            Signed::parse(copy).is_some_and(|copy| copy.message == message)
        };
        let at = self.copies.iter().position(is_copy)?;
        Some(Signed::parse(self.originals[at])?.message)
    }
}

impl SignatureVerificationAlgorithm for OriginalVerifier<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = self.certificates.original(message).ok_or(InvalidSignature)?;
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// Returns a copy that is valid from 1970, if the certificate is valid from earlier.
fn from_epoch(der: &CertificateDer<'_>) -> Option<CertificateDer<'static>> {
    let certificate =
        parse(der).ok().filter(|parsed| parsed.validity().not_before.timestamp() < 0)?;
    // The validity follows the issuer (RFC 5280 §4.1): a tag and a length, and the same for its first time.
    let issuer = certificate.issuer().as_raw();
    let validity_at = issuer.as_ptr_range().end.addr() - der.as_ptr().addr();
    let [_, ..0x80, _, length @ (13 | 15)] = *der.get(validity_at..)?.first_chunk()? else {
        return None;
    };
    let epoch = &EPOCH[EPOCH.len() - usize::from(length)..];
    let mut copy = der.to_vec();
    copy.get_mut(validity_at + 4..)?.get_mut(..epoch.len())?.copy_from_slice(epoch);
    Some(copy.into())
}
