//! X.509 path validation (RFC 5280 §6.1), as Go's `crypto/x509` applies it.
//!
//! A chain begins with the peer's certificate, and ends with a trusted one. Unlike in the RFC, the
//! constraints in the trusted certificate count too. Signatures, and the comparison of names with
//! constraints, are not checked here.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, OtherError};
use x509_parser::asn1_rs::{Oid, oid};
use x509_parser::prelude::{
    ASN1Time, ParsedExtension, X509Certificate, X509Extension, X509Version,
};

use crate::form::{alternative_names, is_comparable, is_known_kind, subtrees};

const ANY_POLICY: Oid<'static> = oid!(2.5.29.32.0);

/// The side that presents a certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Client,
    Server,
}

/// Checks a chain of [well-formed](crate::form) certificates.
pub(crate) fn check_chain(
    chain: &[X509Certificate<'_>],
    side: Side,
    now: UnixTime,
) -> Result<(), CertificateError> {
    check_use(&chain[0], side, now)?;
    for (at, issuer) in chain.iter().enumerate().skip(1) {
        // Wrap the error: the peer would read the alert `certificate expired` as one about its own
        // certificate.
        let unusable = |error| refusal(issuer, &format!("cannot serve as an authority: {error}"));
        check_use(issuer, side, now).map_err(unusable)?;
        check_issuer(issuer, &chain[..at]).map_err(|reason| refusal(issuer, reason))?;
    }
    check_policies(&chain[..chain.len() - 1])
}

/// Returns the error for a certificate. `reason` continues a sentence that begins with its name.
pub(crate) fn refusal(certificate: &X509Certificate<'_>, reason: &str) -> CertificateError {
    // Escape and shorten the subject, because any peer can choose it, and the error is logged.
    let subject = certificate.subject().to_string().escape_debug().to_string();
    let text = format!("the certificate {subject:.200} {reason}");
    CertificateError::Other(OtherError(Arc::new(Refusal(text))))
}

/// Checks the dates, the purpose and the critical extensions.
fn check_use(
    certificate: &X509Certificate<'_>,
    side: Side,
    time: UnixTime,
) -> Result<(), CertificateError> {
    let not_before = unix_time(certificate.validity().not_before);
    let not_after = unix_time(certificate.validity().not_after);
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    if certificate.extensions().iter().any(|it| it.critical && !is_understood(it)) {
        return Err(CertificateError::UnhandledCriticalExtension);
    }
    let Ok(Some(purposes)) = certificate.extended_key_usage() else { return Ok(()) };
    let has_purpose = match side {
        Side::Client => purposes.value.client_auth,
        Side::Server => purposes.value.server_auth,
    };
    if has_purpose || purposes.value.any { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

fn is_understood(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => {
            names.general_names.iter().any(is_known_kind)
        }
        ParsedExtension::NameConstraints(constraints) => subtrees(constraints).all(is_known_kind),
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::CRLDistributionPoints(_)
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::PolicyMappings(_)
        | ParsedExtension::PolicyConstraints(_)
        | ParsedExtension::InhibitAnyPolicy(_) => true,
        _ => false,
    }
}

/// Checks that `issuer` may act as an authority for the certificates `below` it in the chain.
fn check_issuer(
    issuer: &X509Certificate<'_>,
    below: &[X509Certificate<'_>],
) -> Result<(), &'static str> {
    // Version 1 has no extensions, and so no way to mark an authority.
    if !issuer.is_ca() && issuer.version() != X509Version::V1 {
        return Err("has signed another one, but is no authority: it lacks CA:TRUE");
    }
    if let Ok(Some(usage)) = issuer.key_usage()
        && usage.value.flags != 0
        && !usage.value.key_cert_sign()
    {
        return Err("has signed another one, but its key usage lacks keyCertSign");
    }
    if let Ok(Some(constraints)) = issuer.basic_constraints()
        && let Some(intermediates_max) = constraints.value.path_len_constraint
        && below.len() - 1 > intermediates_max as usize
    {
        return Err("has more intermediate certificates below it than its pathlen allows");
    }
    if let Ok(Some(_)) = issuer.name_constraints()
        && !below.iter().flat_map(alternative_names).all(is_comparable)
    {
        return Err("has name constraints, which cannot be applied to a name below it, such as \
                    a URI without a host name; issue the certificate without that name");
    }
    if below.iter().any(|other| is_same_holder(issuer, other)) {
        return Err("has signed another version of itself; trust that version");
    }
    Ok(())
}

fn is_same_holder(one: &X509Certificate<'_>, other: &X509Certificate<'_>) -> bool {
    one.subject().as_raw() == other.subject().as_raw()
        && one.public_key().raw == other.public_key().raw
        && alternative_names(one) == alternative_names(other)
}

/// Checks the certificates below the trusted one. If one of them requires a policy, all must name
/// the same one, and none may map it. RFC 5280 §6.1 accepts some further chains.
fn check_policies(chain: &[X509Certificate<'_>]) -> Result<(), CertificateError> {
    let mut mapped = Vec::new();
    for certificate in chain {
        let Ok(Some(mappings)) = certificate.policy_mappings() else { continue };
        for mapping in &mappings.value.mappings {
            if [&mapping.issuer_domain_policy, &mapping.subject_domain_policy]
                .contains(&&ANY_POLICY)
            {
                return Err(refusal(certificate, "maps anyPolicy, which is not allowed"));
            }
            mapped.push(&mapping.issuer_domain_policy);
        }
    }
    let requires_policy = |certificate: &&X509Certificate<'_>| {
        let constraints = certificate.policy_constraints().ok().flatten();
        constraints.is_some_and(|it| it.value.require_explicit_policy.is_some())
    };
    let Some(requiring) = chain.iter().find(requires_policy) else { return Ok(()) };
    let is_common = |policy: &Oid<'_>| {
        *policy != ANY_POLICY
            && !mapped.contains(&policy)
            && chain.iter().all(|certificate| policies(certificate).any(|it| it == policy))
    };
    match policies(requiring).any(is_common) {
        true => Ok(()),
        false => Err(refusal(requiring, "requires a policy that all of the chain must name")),
    }
}

fn policies<'a>(certificate: &'a X509Certificate<'a>) -> impl Iterator<Item = &'a Oid<'a>> {
    let lists = certificate.extensions().iter().filter_map(|it| match it.parsed_extension() {
        ParsedExtension::CertificatePolicies(policies) => Some(policies),
        _ => None,
    });
    lists.flatten().map(|policy| &policy.policy_id)
}

/// Converts a time. Those before 1970 become its beginning.
fn unix_time(time: ASN1Time) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(time.timestamp().try_into().unwrap_or(0)))
}

#[derive(thiserror::Error)]
#[error("{0}")]
struct Refusal(String);

/// rustls shows errors of other crates in this format.
impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
