//! Certificate rotation: this endpoint's own certificate and key, reloaded when their files change.
//!
//! These files are reloaded separately from those of the certificate authorities. Otherwise an
//! unfinished renewal would keep a revocation from taking effect, and an invalid revocation list
//! would block a renewal.

use std::fmt;
use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::expiry::{Expiry, ExpiryKind};
use crate::reload::Reloaded;
use crate::{Identity, PeerCertificate, TlsError};

/// Gives each handshake the current certificate.
pub(crate) struct OwnCertificate(Reloaded<CertifiedKey>);

impl OwnCertificate {
    /// Loads the files. `accepts` returns the reason why a certificate cannot be used.
    pub(crate) fn load(
        identity: Identity,
        accepts: impl Fn(&PeerCertificate) -> Result<(), String> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, TlsError> {
        let sources = [identity.certificate.clone(), identity.key.clone()];
        Ok(Arc::new(Self(Reloaded::new(&sources, move || identity.load(&accepts))?)))
    }

    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        let chain = &self.0.current().cert;
        chain.iter().filter_map(|der| Expiry::of_certificate(ExpiryKind::Own, der)).collect()
    }
}

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.current())
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl fmt::Debug for OwnCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Own")
    }
}
