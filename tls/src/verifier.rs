//! The rustls certificate verifier, for clients and servers alike: checks the peer's chain, its
//! revocation, and the signature of the handshake.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::X509Version;

use crate::algorithms::{fits, supported};
use crate::certificate::parse;
use crate::expiry::{Expiry, ExpiryKind};
use crate::revoked::Revocations;
use crate::rules::Side;
use crate::trusted::Trusted;
use crate::{Authority, TlsError, Version};

/// Accepts a certificate with a valid chain to a trusted one, unless it was revoked.
///
/// Names are not checked. [`Connector`](crate::Connector) does that after the handshake, because
/// the accepted names depend on the connection.
#[derive(Debug, Default)]
pub(crate) struct Verifier {
    /// `None` accepts every certificate, if the other side has its key.
    pub(crate) trusted: Option<Trusted>,
    pub(crate) revocations: Revocations,
    /// The names of the trusted certificates, by which a client chooses its own.
    subjects: Vec<DistinguishedName>,
}

impl Verifier {
    pub(crate) fn load(authority: Option<&Authority>) -> Result<Arc<Self>, TlsError> {
        let Some(authority) = authority else { return Ok(Arc::default()) };
        let trusted = authority.trusted()?;
        let revocations = authority.revocations(&trusted)?;
        Ok(Arc::new(Self { subjects: trusted.subjects(), trusted: Some(trusted), revocations }))
    }

    pub(crate) fn expiries(&self) -> impl Iterator<Item = Expiry> {
        let trusted = self.trusted.iter().flat_map(Trusted::certificates);
        let trusted = trusted.filter_map(|der| Expiry::of_certificate(ExpiryKind::Trusted, der));
        trusted.chain(self.revocations.expiries())
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        let Some(trusted) = &self.trusted else { return Ok(()) };
        trusted.verify(certificate, intermediates, side, now)?;
        self.revocations.check([certificate].into_iter().chain(intermediates))
    }
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.trusted.is_some()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(certificate, intermediates, Side::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(Version::Tls12, message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(Version::Tls13, message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        supported().supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, Side::Server, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(Version::Tls12, message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(Version::Tls13, message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        supported().supported_schemes()
    }
}

/// Verifies the signature of a handshake. `webpki` cannot read the key of a certificate of version 1.
fn verify_handshake(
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
