//! Verifies the certificates of the other side: the signature of an authority, and revocations.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::Version;
use crate::algorithms::supported;
use crate::direct::{Side, Trusted, verify_handshake};
use crate::revocation::Revocations;

/// Accepts a client's certificate of an authority, unless it was revoked.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(crate) authority: Arc<dyn ClientCertVerifier>,
    pub(crate) trusted: Trusted,
    pub(crate) revocations: Arc<Revocations>,
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Err(refusal) = self.authority.verify_client_cert(certificate, intermediates, now) {
            self.trusted.verify(certificate, Side::Client, now, refusal)?;
        }
        self.revocations.check([certificate].into_iter().chain(intermediates))?;
        Ok(ClientCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authority.root_hint_subjects()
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
        self.authority.supported_verify_schemes()
    }
}

/// Accepts a server's certificate of an authority for any name, unless it was revoked.
/// [`Connector`](crate::Connector) checks the name after the handshake, because the accepted names
/// depend on the connection.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    /// `None` accepts every certificate, if the server has its key.
    pub(crate) authority: Option<(Arc<WebPkiServerVerifier>, Trusted)>,
    pub(crate) revocations: Arc<Revocations>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        let Some((authority, trusted)) = &self.authority else {
            return Ok(ServerCertVerified::assertion());
        };
        // The name is verified last, so everything else is valid if only the name is wrong.
        match authority.verify_server_cert(certificate, intermediates, name, ocsp_response, now) {
            Ok(_)
            | Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {}
            Err(refusal) => trusted.verify(certificate, Side::Server, now, refusal)?,
        }
        self.revocations.check([certificate].into_iter().chain(intermediates))?;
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
