//! Downgrade protection: decides to which `http` addresses a process with certificates may connect
//! without TLS.
//!
//! Only the current settings can allow plaintext. An address from the log or from another node may
//! be older than the certificates, so its scheme `http` is no permission. A host and port that the
//! settings list stay unencrypted only if they are listed with `http`. Any other address stays
//! unencrypted only while this process accepts plaintext itself.

use http::Uri;
use http::uri::Scheme;

/// The addresses in the settings of a process.
#[derive(Debug)]
pub(crate) struct Plaintext {
    /// The addresses at which the process accepts plaintext.
    pub(crate) own: Vec<String>,
    /// The addresses of other nodes.
    pub(crate) seeds: Vec<Uri>,
}

impl Plaintext {
    /// Returns whether a connection to this `http` address stays unencrypted.
    pub(crate) fn allows(&self, address: &Uri) -> bool {
        if self.seeds.iter().any(|seed| seed.authority() == address.authority()) {
            return self.seeds.contains(address);
        }
        // The settings need not name every member, and the others may have no certificates yet.
        !self.own.is_empty()
    }

    /// Returns the addresses that allow plaintext.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let seeds = self.seeds.iter().filter(|seed| is_plain(seed)).map(Uri::to_string);
        let all = self.own.iter().cloned().chain(seeds);
        let mut all: Vec<_> = all.map(|address| address.trim_end_matches('/').to_owned()).collect();
        all.sort();
        all.dedup();
        all
    }
}

pub(crate) fn is_plain(address: &Uri) -> bool {
    address.scheme() == Some(&Scheme::HTTP)
}

/// Returns the address with the scheme `https`.
pub(crate) fn encrypted(address: &Uri) -> Uri {
    let mut parts = address.clone().into_parts();
    parts.scheme = Some(Scheme::HTTPS);
    Uri::from_parts(parts).expect("a parsed address has all parts")
}
