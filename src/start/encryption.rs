//! Decides at which of its addresses a node accepts plaintext.
//!
//! Without certificates, a node that gives its state to anyone who connects listens only on loopback, unless
//! the program trusts its network.
//!
//! With certificates, a listener requires TLS, unless its address begins with `http://` and the current settings allow
//! that. They do if they name this very address, or if all of the node's addresses in them begin
//! with `http://`. The scheme alone is no permission, because the address may come from the log,
//! and predate the certificates.

use core::net::SocketAddr;

use crate::error::StartError;

/// The settings that decide whether a listener requires TLS.
#[derive(Clone, Debug)]
pub(super) struct Encryption {
    pub(super) has_tls: bool,
    /// The addresses of this node in its settings, separated by commas.
    written: String,
    /// The setting with which anyone who connects would get the state, unless the network is trusted.
    open_setting: Option<&'static str>,
}

impl Encryption {
    /// A node whose settings have no address of its own follows the scheme of its `seeds`.
    pub(super) fn new(has_tls: bool, listen: &[String], given: Option<&str>, seeds: &str) -> Self {
        let written =
            if listen.is_empty() { given.unwrap_or(seeds).to_owned() } else { listen.join(",") };
        Self { has_tls, written, open_setting: None }
    }

    /// Keeps a node without certificates on loopback, because of this setting.
    pub(super) fn protecting(self, setting: Option<&'static str>) -> Self {
        Self { open_setting: setting.filter(|_| !self.has_tls), ..self }
    }

    /// Checks that the node may serve at an address which other machines can reach.
    pub(super) fn check_reachable(&self, address: &str) -> Result<(), StartError> {
        let Some(setting) = self.open_setting else { return Ok(()) };
        Err(StartError::settings(format!(
            "with {setting}, anyone who can connect to {address} could read and change the state; call \
             Builder::secret or Builder::tls, or Builder::trusted_network if only your own processes \
             can reach that address"
        )))
    }

    /// Checks the addresses of a node on a mounted port. The socket is not its own, so their text decides.
    pub(super) fn check_mounted(&self, addresses: &str) -> Result<(), StartError> {
        let is_loopback = |address: &&str| {
            let authority = address.split_once("://").map_or(*address, |(_, rest)| rest);
            let parsed = authority.trim_end_matches('/').parse::<SocketAddr>();
            authority.starts_with("localhost:") || parsed.is_ok_and(|own| own.ip().is_loopback())
        };
        let reachable = addresses.split(',').map(str::trim).find(|address| !is_loopback(address));
        reachable.map_or(Ok(()), |address| self.check_reachable(address))
    }

    /// Returns whether the listener at this address, from the settings or the log, requires TLS.
    pub(super) fn is_required_at(&self, address: &str) -> bool {
        let is_plain = |address: &str| address.starts_with("http://");
        let written = || self.written.split(',').map(str::trim);
        let is_allowed = written().all(is_plain) || written().any(|own| own == address);
        self.has_tls && !(is_plain(address) && is_allowed)
    }
}
