//! The identity in an X.509 certificate: its common name, alternative names and key usage. The
//! certificate is usually the verified one of a connection's peer.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CommonState, Error};
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{
    AttributeTypeAndValue, ExtendedKeyUsage, FromDer, GeneralName, X509Certificate, X509Error,
};

/// The certificate of the other side of a connection, with its intermediate certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificate(Vec<CertificateDer<'static>>);

impl PeerCertificate {
    /// The chain has at least one certificate.
    pub(crate) fn new(chain: Vec<CertificateDer<'static>>) -> Self {
        Self(chain)
    }

    /// Returns the certificate that the other side has presented, if any.
    pub fn of(connection: &CommonState) -> Option<Self> {
        let chain = connection.peer_certificates()?;
        (!chain.is_empty()).then(|| Self(chain.to_vec()))
    }

    pub(crate) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0
    }

    /// Returns the common name of the subject. Of several, it is the last one, as in Go and etcd.
    pub fn common_name(&self) -> Option<String> {
        let certificate = parse(&self.0[0]).ok()?;
        text(certificate.subject().iter_common_name().last()?)
    }

    /// Returns the URIs among the alternative names of the subject.
    pub fn uris(&self) -> Vec<String> {
        let uri = |name: &GeneralName<'_>| match name {
            GeneralName::URI(uri) => Some((*uri).to_owned()),
            _ => None,
        };
        let Ok(certificate) = parse(&self.0[0]) else { return Vec::new() };
        match certificate.subject_alternative_name() {
            Ok(Some(names)) => names.value.general_names.iter().filter_map(uri).collect(),
            Ok(None) | Err(_) => Vec::new(),
        }
    }

    /// Returns whether the extended key usage, if there is one, lets a client present the certificate.
    pub fn allows_client_auth(&self) -> bool {
        self.allows(|usage| usage.client_auth)
    }

    /// Returns whether the extended key usage, if there is one, lets a server present the certificate.
    pub fn allows_server_auth(&self) -> bool {
        self.allows(|usage| usage.server_auth)
    }

    fn allows(&self, has_purpose: fn(&ExtendedKeyUsage<'_>) -> bool) -> bool {
        let Ok(certificate) = parse(&self.0[0]) else { return false };
        let usage = certificate.extended_key_usage().ok().flatten();
        usage.is_none_or(|usage| usage.value.any || has_purpose(usage.value))
    }

    /// Checks that the certificate is valid for a DNS name or an IP address.
    ///
    /// # Errors
    /// Fails if it is not, or if `host` is neither.
    pub fn check_host(&self, host: &str) -> Result<(), Error> {
        let host = ServerName::try_from(host)
            .map_err(|_| Error::General(format!("{host:?} is not a host name")))?;
        verify_server_name(&ParsedCertificate::try_from(&self.0[0])?, &host)
    }
}

pub(crate) fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, X509Error> {
    Ok(X509Certificate::from_der(der)?.1)
}

/// Returns the text of one attribute of a name, in any of its encodings.
pub(crate) fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.as_slice();
    match attribute.attr_value().tag() {
        // Older tools write these for names with other characters than letters and digits.
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (pairs, []) = bytes.as_chunks() else { return None };
            let units = pairs.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}
