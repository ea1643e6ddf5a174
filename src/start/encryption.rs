//! TLS migration: decides at which of its addresses a node with certificates also accepts
//! plaintext.
//!
//! A listener requires TLS, unless its address begins with `http://` and the current settings allow
//! that. They do if they name this very address, or if all of the node's addresses in them begin
//! with `http://`. The scheme alone is no permission, because the address may come from the log,
//! and predate the certificates.

/// The settings that decide whether a listener requires TLS.
#[derive(Clone, Debug)]
pub(super) struct Encryption {
    pub(super) has_tls: bool,
    /// The addresses of this node in its settings, separated by commas.
    written: String,
}

impl Encryption {
    /// A node whose settings have no address of its own follows the scheme of its `seeds`.
    pub(super) fn new(has_tls: bool, listen: &[String], given: Option<&str>, seeds: &str) -> Self {
        let written =
            if listen.is_empty() { given.unwrap_or(seeds).to_owned() } else { listen.join(",") };
        Self { has_tls, written }
    }

    /// Returns whether the listener at this address, from the settings or the log, requires TLS.
    pub(super) fn is_required_at(&self, address: &str) -> bool {
        let is_plain = |address: &str| address.starts_with("http://");
        let written = || self.written.split(',').map(str::trim);
        let is_allowed = written().all(is_plain) || written().any(|own| own == address);
        self.has_tls && !(is_plain(address) && is_allowed)
    }
}
