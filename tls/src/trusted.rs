//! X.509 path building: finds a chain from a certificate to a trust anchor that satisfies the
//! [rules](crate::rules).
//!
//! | the certificate | usually made by | its chain |
//! |---|---|---|
//! | is itself among the trusted ones | | consists of it alone |
//! | is marked as an authority | `openssl req -x509` | continues with a trusted authority |
//! | has X.509 version 1 | `openssl x509 -req` without extensions | continues with a trusted authority |
//! | is any other one | | is found by `webpki`, through intermediate certificates |
//!
//! `webpki` refuses the first three kinds, which Go and therefore etcd accept. It checks signatures
//! and name constraints, but takes only a name and a key from a trusted certificate.

use std::cell::Cell;
use std::ptr;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, OtherError};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::prelude::{X509Certificate, X509Version};

use crate::algorithms::{Signed, check_key, supported};
use crate::certificate::parse;
use crate::epoch::EpochCopies;
use crate::form::check_form;
use crate::rules::{Side, check_chain};

/// The trusted certificates.
#[derive(Debug)]
pub(crate) struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    /// The same certificates, in the form for `webpki`.
    anchors: Vec<TrustAnchor<'static>>,
}

impl Trusted {
    /// Ignores certificates of unusual formats, which the file of a system may contain. Fails with
    /// the reason if none can be used, or if one is damaged.
    pub(crate) fn new(all: &[CertificateDer<'static>]) -> Result<Self, String> {
        let with_anchor = |der: &CertificateDer<'static>| {
            Some((der.clone(), anchor_from_trusted_cert(der).ok()?.to_owned()))
        };
        let (certificates, anchors) = all.iter().filter_map(with_anchor).unzip();
        let trusted = Self { certificates, anchors };
        let unusable: Vec<String> = trusted.unusable().collect();
        if unusable.len() == trusted.certificates.len() {
            let none = || "none of its certificates can be used".to_owned();
            return Err(unusable.into_iter().next().unwrap_or_else(none));
        }
        let is_whole = |der| Any::from_der(der).is_ok_and(|(rest, _)| rest.is_empty());
        match all.iter().position(|der| !is_whole(der)) {
            Some(at) => {
                Err(format!("certificate {} has lost or gained lines; copy it again", at + 1))
            }
            None => Ok(trusted),
        }
    }

    pub(crate) fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.anchors.iter().map(|anchor| DistinguishedName::in_sequence(&anchor.subject)).collect()
    }

    /// Returns a reason for each authority whose signatures cannot be verified.
    pub(crate) fn unusable(&self) -> impl Iterator<Item = String> {
        self.certificates.iter().filter_map(|der| check_key(&parse(der).ok()?).err())
    }

    /// Verifies the peer's certificate, except for its names and its revocation.
    pub(crate) fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        intermediates.iter().try_for_each(|der| well_formed(der).map(drop))?;
        let check = |chain: &[&CertificateDer<'_>]| {
            let chain: Result<Vec<_>, _> = chain.iter().map(|der| well_formed(der)).collect();
            check_chain(&chain?, side, now)
        };
        check(&[der])?;
        let certificate = well_formed(der)?;
        if self.certificates.iter().any(|trusted| trusted == der) {
            return Ok(());
        }
        if certificate.is_ca() || certificate.version() == X509Version::V1 {
            let issuers = self.certificates.iter().filter(|it| has_issued(it, &certificate));
            let outcomes = issuers.map(|issuer| check(&[der, issuer]));
            return outcomes.reduce(Result::or).unwrap_or(Err(CertificateError::UnknownIssuer));
        }
        self.search(
            &EpochCopies::new([der].into_iter().chain(intermediates).collect()),
            side,
            now,
            check,
        )
    }

    /// Lets `webpki` try all chains until `check` accepts one.
    fn search(
        &self,
        presented: &EpochCopies<'_>,
        side: Side,
        now: UnixTime,
        check: impl Fn(&[&CertificateDer<'_>]) -> Result<(), CertificateError>,
    ) -> Result<(), CertificateError> {
        let (der, intermediates) =
            presented.copies.split_first().expect("a certificate is presented");
        // The errors of `webpki` cannot carry our reason.
        let refusal = Cell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            // Several certificates may have the same name and key, and differ in their limits.
            let at = self.anchors.iter().position(|anchor| ptr::eq(anchor, path.anchor()));
            let trusted = &self.certificates[at.ok_or(webpki::Error::UnknownIssuer)?];
            let between: Vec<_> = path.intermediate_certificates().map(|it| it.der()).collect();
            let chain: Vec<_> = [der].into_iter().chain(&between).chain([trusted]).collect();
            check(&chain).map_err(|error| {
                refusal.set(Some(error));
                webpki::Error::UnknownIssuer
            })
        };
        let usage = match side {
            Side::Client => KeyUsage::client_auth(),
            Side::Server => KeyUsage::server_auth(),
        };
        let adapted: Vec<_> =
            supported().all.iter().map(|algorithm| presented.adapt(*algorithm)).collect();
        let algorithms: Vec<_> = adapted.iter().map(|algorithm| algorithm as _).collect();
        EndEntityCert::try_from(der)
            .map_err(translate)?
            .verify_for_usage(
                &algorithms,
                &self.anchors,
                intermediates,
                now,
                usage,
                None,
                Some(&check_path),
            )
            .map(drop)
            .map_err(|error| refusal.take().unwrap_or_else(|| translate(error)))
    }
}

fn well_formed<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    let certificate = parse(der).map_err(|_| CertificateError::BadEncoding)?;
    check_form(&certificate)?;
    Ok(certificate)
}

/// Returns whether `authority` may issue certificates for any name, and has signed this one.
fn has_issued(authority: &CertificateDer<'_>, certificate: &X509Certificate<'_>) -> bool {
    let Ok(authority) = parse(authority) else { return false };
    let signed = Signed::parse(certificate.as_raw());
    authority.subject().as_raw() == certificate.issuer().as_raw()
        && matches!(authority.name_constraints(), Ok(None))
        && signed.and_then(|signed| signed.is_by(authority.public_key())) == Some(true)
}

/// Converts an error. The variant decides which alert the other side gets.
fn translate(error: webpki::Error) -> CertificateError {
    use webpki::Error;
    match error {
        Error::UnknownIssuer => CertificateError::UnknownIssuer,
        Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}
