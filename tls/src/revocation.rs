//! Revocation checks for open connections: a connection ends when a reloaded revocation list (CRL)
//! revokes its peer's certificate.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep_until;

use crate::PeerCertificate;
use crate::reload::Reloaded;
use crate::verifier::Verifier;

/// The interval between two checks of a connection.
const INTERVAL: Duration = Duration::from_secs(1);

/// Notices that the certificate of an open connection has been revoked.
#[doc(alias = "CRL")]
pub struct RevocationCheck {
    is_revoked: Box<dyn FnMut() -> bool + Send>,
    next: Instant,
}

impl RevocationCheck {
    pub(crate) fn new<C: Send + Sync + 'static>(
        loaded: Arc<Reloaded<(C, Arc<Verifier>)>>,
        certificate: PeerCertificate,
    ) -> Self {
        let mut checked = None;
        let is_revoked = move || {
            let current = loaded.current();
            let is_unchanged = checked.replace(Arc::clone(&current));
            if is_unchanged.is_some_and(|before| Arc::ptr_eq(&before, &current)) {
                return false;
            }
            current.1.revocations.check(certificate.chain()).is_err()
        };
        Self { is_revoked: Box::new(is_revoked), next: Instant::now() + INTERVAL }
    }

    /// Waits until the certificate has been revoked, and returns the error.
    pub async fn revoked(mut self) -> io::Error {
        loop {
            if let Err(error) = self.check() {
                return error;
            }
            sleep_until(self.next.into()).await;
        }
    }

    /// Fails if the certificate has been revoked. Call it before each read: it does something only
    /// once a second, and verifies only after a change of the files.
    ///
    /// # Errors
    /// Fails with [`io::ErrorKind::PermissionDenied`] if the certificate has been revoked.
    pub fn check(&mut self) -> io::Result<()> {
        let now = Instant::now();
        if now < self.next {
            return Ok(());
        }
        self.next = now + INTERVAL;
        match (self.is_revoked)() {
            true => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the certificate of the other side has been revoked",
            )),
            false => Ok(()),
        }
    }
}
