//! Strict X.509 parsing: rejects the malformed certificates that our parsers tolerate and Go's
//! `crypto/x509` rejects.
//!
//! The chain [rules](crate::rules) rely on this, because they treat an extension that cannot be
//! parsed as absent.

use std::net::IpAddr;

use rustls::CertificateError;
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{
    GeneralName, NameConstraints, ParsedExtension, X509Certificate, X509Extension,
};

use crate::rules::refusal;

/// The last OID components of the extensions under 2.5.29 that Go parses (RFC 5280 §4.2.1).
const READ: [u8; 12] = [14, 15, 17, 19, 30, 31, 32, 33, 35, 36, 37, 54];

/// Checks the serial number, and the extensions of a certificate.
pub(crate) fn check_form(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    let malformed = |what: &str| Err(refusal(certificate, &format!("{what}; issue it again")));
    if certificate.raw_serial().first().is_none_or(|byte| *byte >= 0x80) {
        return malformed("has a negative serial number");
    }
    if certificate.signature_algorithm != certificate.signature {
        return malformed("names two algorithms for its signature");
    }
    if certificate.extensions_map().is_err() {
        return malformed("has an extension twice");
    }
    match certificate.extensions().iter().find(|extension| !is_well_formed(extension)) {
        Some(extension) => malformed(&format!("has an invalid extension {}", extension.oid)),
        None => Ok(()),
    }
}

pub(crate) fn alternative_names<'a>(certificate: &'a X509Certificate<'a>) -> &'a [GeneralName<'a>] {
    match certificate.subject_alternative_name() {
        Ok(Some(names)) => &names.value.general_names,
        Ok(None) | Err(_) => &[],
    }
}

/// Returns the permitted and the excluded names.
pub(crate) fn subtrees<'a>(
    constraints: &'a NameConstraints<'a>,
) -> impl Iterator<Item = &'a GeneralName<'a>> {
    let lists = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees);
    lists.flatten().map(|subtree| &subtree.base)
}

/// Returns whether Go reads this kind of name.
pub(crate) fn is_known_kind(name: &GeneralName<'_>) -> bool {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
    matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_))
}

/// Returns whether a name can be compared with name constraints. Any other name would bypass them.
pub(crate) fn is_comparable(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::DNSName(name) => is_domain(name),
        GeneralName::RFC822Name(address) => is_mailbox(address),
        GeneralName::URI(uri) => {
            let host = host_and_port(uri).split(':').next().unwrap_or_default();
            !host.is_empty() && !host.starts_with('[') && host.parse::<IpAddr>().is_err()
        }
        _ => true,
    }
}

fn is_well_formed(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::ParseError { .. } => {
            !matches!(extension.oid.as_bytes(), [0x55, 29, last] if READ.contains(last))
        }
        ParsedExtension::SubjectKeyIdentifier(_)
        | ParsedExtension::AuthorityKeyIdentifier(_)
        | ParsedExtension::AuthorityInfoAccess(_) => !extension.critical,
        ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().all(is_name),
        ParsedExtension::NameConstraints(constraints) => {
            subtrees(constraints).next().is_some() && subtrees(constraints).all(is_constraint)
        }
        _ => true,
    }
}

fn is_name(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) => text.is_ascii(),
        GeneralName::URI(uri) => {
            uri.chars().all(|it| it.is_ascii() && !it.is_ascii_control())
                && is_domain(host_and_port(uri))
        }
        GeneralName::IPAddress(address) => matches!(address.len(), 4 | 16),
        // The tags of mail addresses, DNS names, URIs and IP addresses.
        GeneralName::Invalid(Tag(tag), _) => !matches!(tag, 1 | 2 | 6 | 7),
        _ => true,
    }
}

fn is_constraint(name: &GeneralName<'_>) -> bool {
    let is_suffix = |text: &str| text != "." && is_domain(text.strip_prefix('.').unwrap_or(text));
    match name {
        GeneralName::RFC822Name(address) if address.contains('@') => is_mailbox(address),
        GeneralName::DNSName(domain) | GeneralName::RFC822Name(domain) => is_suffix(domain),
        GeneralName::URI(domain) => is_suffix(domain) && domain.parse::<IpAddr>().is_err(),
        GeneralName::IPAddress(range) => {
            let mask = &range[range.len() / 2..];
            let bits = mask.iter().flat_map(|byte| (0..8).rev().map(move |at| byte >> at & 1));
            matches!(range.len(), 8 | 32) && bits.is_sorted_by(|before, bit| before >= bit)
        }
        other => is_name(other),
    }
}

/// Returns whether the text is empty, or consists of labels.
fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|it| it.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

fn is_mailbox(address: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || ".!#$%&'*+-/=?^_`{|}~".contains(it);
    address.split_once('@').is_some_and(|(user, domain)| {
        !user.is_empty() && user.chars().all(is_plain) && is_domain(user) && is_domain(domain)
    })
}

/// Returns the host of a URI with its port. Empty if there is none.
fn host_and_port(uri: &str) -> &str {
    let rest = uri.split_once(':').and_then(|(_, rest)| rest.strip_prefix("//"));
    let authority = rest.unwrap_or_default().split(['/', '?', '#']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default()
}
