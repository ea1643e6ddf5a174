//! Chooses and binds the addresses on which a node listens.

use core::net::SocketAddr;
use std::io::{self, ErrorKind};
use std::time::Duration;

use kontiki_core::{Membership, NodeId};
use kontiki_grpc::internal::listen_on_platform;
use kontiki_platform::Listener;
use tokio::time::{Instant, sleep};

use super::Builder;
use super::encryption::Encryption;
use super::servers::PeerListener;
use crate::error::{StartError, StartErrorKind as Kind, advice};

/// The pause before a name is looked up again.
const NAME_PAUSE: Duration = Duration::from_millis(250);

impl Builder {
    /// Returns whether the node listens on its address among the members.
    pub(super) fn listens_as_member(&self) -> bool {
        self.listen.is_empty() && self.port.is_none()
    }

    pub(super) fn encryption(&self) -> Encryption {
        Encryption::new(self.tls.is_some(), &self.listen, self.given_address(), &self.seeds())
    }

    /// Binds the addresses of [`listen`](Self::listen).
    pub(super) async fn bind_given(&self) -> Result<Vec<PeerListener>, StartError> {
        bind(&self.listen.join(","), &self.encryption(), self.config.start_patience()).await
    }

    /// Binds the addresses of a node without a log, which `group` expects.
    pub(super) async fn bind_as(
        &self,
        id: NodeId,
        group: &Membership,
    ) -> Result<Vec<PeerListener>, StartError> {
        match self.listens_as_member() {
            true => self.bind_either([address_in(group, id), self.given_address()]).await,
            false => self.bind_given().await,
        }
    }

    /// Binds the newer one of the address in the settings and the `stored` one. The settings are older
    /// if they still have the address with which the node was `founded`.
    pub(super) async fn bind_newer(
        &self,
        founded: Option<&str>,
        stored: Option<&str>,
    ) -> Result<Vec<PeerListener>, StartError> {
        let given = self.given_address();
        let is_older = given == founded && self.address.is_none();
        self.bind_either(if is_older { [stored, given] } else { [given, stored] }).await
    }

    /// Binds the first address, or else the second one. A group of one may have none.
    async fn bind_either(
        &self,
        choices: [Option<&str>; 2],
    ) -> Result<Vec<PeerListener>, StartError> {
        let encryption = self.encryption();
        let bind = |address| bind(address, &encryption, self.config.start_patience());
        let mut choices = choices.into_iter().flatten();
        let Some(first) = choices.next() else { return Ok(Vec::new()) };
        match (bind(first).await, choices.find(|it| *it != first)) {
            (Err(error), Some(second)) => {
                tracing::warn!(%error, address = second, "trying the other address of this node");
                bind(second).await.map_err(|_| error)
            }
            (bound, _) => bound,
        }
    }
}

pub(super) fn address_in(group: &Membership, id: NodeId) -> Option<&str> {
    Some(group.member(id)?.address.as_str()).filter(|it| !it.is_empty())
}

/// Binds addresses of the form `host:port` with an optional scheme, separated by commas.
pub(super) async fn bind(
    addresses: &str,
    encryption: &Encryption,
    patience: Duration,
) -> Result<Vec<PeerListener>, StartError> {
    let mut listeners = Vec::new();
    for address in addresses.split_terminator(',').map(str::trim) {
        let (scheme, authority) = match address.split_once("://") {
            Some((scheme, rest)) => (Some(scheme), rest.trim_end_matches('/')),
            None => (None, address),
        };
        if scheme == Some("https") && !encryption.has_tls {
            let reason = format!("cannot listen on {address}: https needs certificates; call tls");
            return Err(StartError::Settings(reason));
        }
        let listener = listen(authority, patience).await.map_err(|error| {
            let (kind, hint) = match error.kind() {
                ErrorKind::AddrInUse => (Kind::AddressInUse, advice::ADDRESS_IN_USE),
                _ => (Kind::Transport, "choose an address of this machine"),
            };
            kind.error(format!("cannot listen on {address} for peers: {error}; {hint}"))
        })?;
        let is_encrypted = encryption.is_required_at(address);
        if encryption.has_tls && !is_encrypted {
            tracing::warn!(
                address,
                "this address accepts peers and callers without TLS, because it begins with http://"
            );
        }
        listeners.push(PeerListener { listener, address: address.to_owned(), is_encrypted });
    }
    Ok(listeners)
}

/// Waits for a name that is missing or leads elsewhere: a new pod often runs before its record exists.
async fn listen(authority: &str, patience: Duration) -> io::Result<Box<dyn Listener>> {
    use ErrorKind::{AddrInUse, InvalidInput, PermissionDenied};

    let deadline = Instant::now() + patience;
    let is_name = authority.parse::<SocketAddr>().is_err();
    loop {
        let bound = listen_on_platform(authority).await;
        let may_pass = bound
            .as_ref()
            .is_err_and(|it| !matches!(it.kind(), AddrInUse | InvalidInput | PermissionDenied));
        if !is_name || !may_pass || Instant::now() >= deadline {
            return bound;
        }
        sleep(NAME_PAUSE).await;
    }
}
