//! Revoked certificates, in handshakes and on open connections.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use rustls::{CertificateError, Error};
use tokio::time::sleep_until;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate, X509Error};

use crate::PeerCertificate;
use crate::algorithms::Signed;
use crate::certificate::parse;
use crate::expiry::Expiry;
use crate::reload::Reloaded;
use crate::verifier::Verifier;

/// The interval between two checks of a connection.
const INTERVAL: Duration = Duration::from_secs(1);

/// The certificates that the authorities have revoked.
///
/// A list applies to the certificates that its own key has signed. The name of the authority does
/// not tell: it may stay the same when the key changes.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    authorities: Vec<CertificateDer<'static>>,
    lists: Vec<List>,
}

#[derive(Debug)]
struct List {
    der: CertificateRevocationListDer<'static>,
    /// The revoked serial numbers. Without one of them, a handshake does not parse the list.
    serials: HashSet<Vec<u8>>,
    expiry: Option<Expiry>,
}

impl Revocations {
    /// Fails if a list cannot be parsed.
    pub(crate) fn new(
        authorities: Vec<CertificateDer<'static>>,
        lists: Vec<CertificateRevocationListDer<'static>>,
    ) -> Result<Self, X509Error> {
        let known: Vec<_> = authorities.iter().filter_map(|it| parse(it).ok()).collect();
        let index = |der: CertificateRevocationListDer<'static>| {
            let (_, list) = CertificateRevocationList::from_der(&der)?;
            let mut namesakes = known.iter().filter(|it| it.subject() == list.issuer()).peekable();
            if namesakes.peek().is_some() && !namesakes.any(|it| may_have_signed(it, &der)) {
                let authority = list.issuer().to_string();
                tracing::warn!(
                    authority,
                    "a revocation list has no effect: it was signed with another key than that of \
                     the trusted authority"
                );
            }
            let revoked = list.iter_revoked_certificates();
            let serials = revoked.map(|it| it.raw_serial().to_vec()).collect();
            let expiry = Expiry::of_list(&list);
            Ok(List { der, serials, expiry })
        };
        let lists = lists.into_iter().map(index).collect::<Result<_, X509Error>>()?;
        Ok(Self { authorities, lists })
    }

    pub(crate) fn expiries(&self) -> impl Iterator<Item = Expiry> {
        self.lists.iter().filter_map(|list| list.expiry.clone())
    }

    /// Fails if a certificate of the chain has been revoked.
    pub(crate) fn check<'a>(
        &self,
        chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    ) -> Result<(), Error> {
        if self.lists.is_empty() {
            return Ok(());
        }
        let chain = chain.into_iter().map(parse).collect::<Result<Vec<_>, _>>();
        let chain = chain.map_err(|_| CertificateError::BadEncoding)?;
        match chain.iter().any(|certificate| self.is_revoked(certificate, &chain)) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }

    fn is_revoked(&self, certificate: &X509Certificate<'_>, chain: &[X509Certificate<'_>]) -> bool {
        let lists = self.lists.iter().filter(|it| it.serials.contains(certificate.raw_serial()));
        let mut lists = lists.filter(|list| {
            let parsed = CertificateRevocationList::from_der(&list.der);
            parsed.is_ok_and(|(_, list)| list.issuer() == certificate.issuer())
        });
        lists.any(|list| {
            let authorities = self.authorities.iter().filter_map(|it| parse(it).ok());
            authorities.chain(chain.iter().cloned()).any(|issuer| {
                issuer.subject() == certificate.issuer()
                    && may_have_signed(&issuer, certificate.as_raw())
                    && may_have_signed(&issuer, &list.der)
            })
        })
    }
}

/// Returns whether a certificate or a list is from this authority. One with an unknown algorithm
/// could be, and a revocation must not lose its effect.
fn may_have_signed(issuer: &X509Certificate<'_>, der: &[u8]) -> bool {
    Signed::parse(der).and_then(|signed| signed.is_by(issuer.public_key())) != Some(false)
}

/// Notices that the certificate of an open connection has been revoked.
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
