//! Matches certificate revocation lists (CRLs, RFC 5280 §5) against a chain of certificates.
//!
//! A list names serial numbers, which are unique only within one authority. Tools encode the name of that
//! authority in different ways, and an authority may keep its name when it changes its key. So the
//! signature of the list decides. In doubt, a list applies:
//!
//! | the list is signed | it applies to the certificates |
//! |---|---|
//! | with a trusted key | of that key |
//! | with another key, such as that of an intermediate authority | of that key, and of an authority with the same name |
//! | with an algorithm that is not supported | of all authorities, as in etcd |

use std::collections::HashSet;

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};
use x509_parser::oid_registry::OID_X509_EXT_ISSUER;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate, X509Name};

use crate::algorithms::Signed;
use crate::certificate::{parse, text};
use crate::expiry::Expiry;
use crate::pem::CONVERT;

/// The certificates that the authorities have revoked.
#[derive(Debug, Default)]
pub(crate) struct Revocations {
    authorities: Vec<CertificateDer<'static>>,
    lists: Vec<List>,
}

#[derive(Debug)]
struct List {
    der: Vec<u8>,
    scope: Scope,
    /// The revoked serial numbers. A handshake verifies the signature of the list only if its chain
    /// has one of them.
    serials: HashSet<Vec<u8>>,
    expiry: Option<Expiry>,
}

/// The rows of the table above.
#[derive(Debug)]
enum Scope {
    Key,
    KeyOrName(Name),
    All,
}

/// The attributes of a name, without their order, encoding, case and spaces.
type Name = Vec<(String, String)>;

impl Revocations {
    /// Reads lists in DER format, which follow each other. Returns the reason if one cannot be applied.
    pub(crate) fn new(
        authorities: Vec<CertificateDer<'static>>,
        mut ders: &[u8],
    ) -> Result<Self, String> {
        let trusted: Vec<_> = authorities.iter().filter_map(|der| parse(der).ok()).collect();
        let mut lists = Vec::new();
        while !ders.is_empty() {
            let (rest, list) = CertificateRevocationList::from_der(ders).map_err(|error| {
                format!("a list cannot be read ({error}); if the file has several, {CONVERT}")
            })?;
            lists.push(List::new(&ders[..ders.len() - rest.len()], &list, &trusted)?);
            ders = rest;
        }
        Ok(Self { authorities, lists })
    }

    pub(crate) fn expiries(&self) -> impl Iterator<Item = Expiry> {
        self.lists.iter().filter_map(|list| list.expiry.clone())
    }

    /// Fails if a certificate of the chain has been revoked, or a trusted intermediate one above them.
    pub(crate) fn check<'a>(
        &'a self,
        chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    ) -> Result<(), Error> {
        if self.lists.is_empty() {
            return Ok(());
        }
        let chain = chain.into_iter().map(parse).collect::<Result<Vec<_>, _>>();
        let mut chain = chain.map_err(|_| CertificateError::BadEncoding)?;
        // The other side need not present an intermediate certificate that is trusted.
        let mut others: Vec<_> =
            self.authorities.iter().filter_map(|der| parse(der).ok()).collect();
        let mut visited = 0;
        while let Some(certificate) = chain.get(visited).cloned() {
            chain.extend(others.extract_if(.., |other| may_have_issued(other, &certificate)));
            visited += 1;
        }
        let is_revoked =
            |certificate| self.lists.iter().any(|list| list.revokes(certificate, &chain));
        // A root is distrusted only by removing it. Its serial number may equal that of a revoked
        // certificate that it has issued.
        let is_root = |certificate| may_have_issued(certificate, certificate);
        let mut revoked =
            chain.iter().enumerate().filter(|(_, certificate)| is_revoked(certificate));
        if revoked.any(|(position, certificate)| position == 0 || !is_root(certificate)) {
            Err(CertificateError::Revoked.into())
        } else {
            Ok(())
        }
    }
}

impl List {
    fn new(
        der: &[u8],
        list: &CertificateRevocationList<'_>,
        trusted: &[X509Certificate<'_>],
    ) -> Result<Self, String> {
        let authority = list.issuer().to_string();
        let mut extensions = list.iter_revoked_certificates().flat_map(|entry| entry.extensions());
        if extensions.any(|extension| extension.oid == OID_X509_EXT_ISSUER) {
            return Err(format!(
                "the list of {authority} revokes certificates of other authorities, which is not \
                 supported; let each authority sign a list of its own"
            ));
        }
        let scope = if !Signed::parse(der).is_some_and(|signed| signed.is_supported()) {
            tracing::warn!(
                authority,
                "the signature of a revocation list cannot be verified, so its serial numbers are \
                 refused for all authorities"
            );
            Scope::All
        } else if trusted.iter().any(|trusted| is_signed_by(der, trusted) == Some(true)) {
            Scope::Key
        } else {
            tracing::warn!(
                authority,
                "a revocation list is not signed by a trusted authority; it applies to the \
                 certificates that its key or an authority of this name has signed"
            );
            Scope::KeyOrName(name(list.issuer()))
        };
        let serials =
            list.iter_revoked_certificates().map(|entry| serial(entry.raw_serial()).to_vec());
        Ok(Self {
            der: der.to_vec(),
            scope,
            serials: serials.collect(),
            expiry: Expiry::of_list(list),
        })
    }

    fn revokes(&self, certificate: &X509Certificate<'_>, chain: &[X509Certificate<'_>]) -> bool {
        let is_of_key = || {
            let mut issuers = chain.iter().filter(|issuer| may_have_issued(issuer, certificate));
            issuers.any(|issuer| is_signed_by(&self.der, issuer) == Some(true))
        };
        self.serials.contains(serial(certificate.raw_serial()))
            && match &self.scope {
                Scope::Key => is_of_key(),
                Scope::KeyOrName(signer) => *signer == name(certificate.issuer()) || is_of_key(),
                Scope::All => true,
            }
    }
}

/// Returns whether `issuer` has the right name, and may have signed the certificate. A signature
/// with an unknown algorithm counts as a match.
fn may_have_issued(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    name(issuer.subject()) == name(certificate.issuer())
        && is_signed_by(certificate.as_raw(), issuer) != Some(false)
}

fn is_signed_by(der: &[u8], issuer: &X509Certificate<'_>) -> Option<bool> {
    Signed::parse(der)?.is_by(issuer.public_key())
}

fn name(name: &X509Name<'_>) -> Name {
    let attributes = name.iter_attributes().map(|attribute| {
        let text = text(attribute).unwrap_or_default().to_lowercase();
        (attribute.attr_type().to_id_string(), text.split_whitespace().collect())
    });
    let mut attributes: Name = attributes.collect();
    attributes.sort();
    attributes
}

/// Removes the leading zeros, which some tools write and others do not.
fn serial(raw: &[u8]) -> &[u8] {
    &raw[raw.iter().take_while(|byte| **byte == 0).count()..]
}
