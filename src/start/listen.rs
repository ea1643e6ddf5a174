//! Chooses and binds the addresses on which a node listens.
//!
//! The addresses of `Builder::listen` are bound as they are. Without them, a node has up to two
//! addresses: one in its settings, and one that is *stored* in the membership. It prefers one, and
//! binds the other if that fails.
//! - With a log, it prefers the settings, unless they only repeat the address with which the node
//!   was founded (bootstrapped).
//! - Without a log, it prefers the stored address. If `Builder::address` differs from that, the
//!   node binds both, because the members trust a new address only from a disk that they know.

use core::net::SocketAddr;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;

use kontiki_core::{Membership, NodeId};
use kontiki_grpc::internal::listen_on_platform;
use kontiki_platform::Listener;
use kontiki_storage::Recovered;
use tokio::time::{Instant, sleep};

use super::encryption::Encryption;
use super::servers::PeerListener;
use super::settings::Settings;
use crate::error::{StartError, StartErrorKind as Kind};

/// The pause before a name is looked up again.
const NAME_PAUSE: Duration = Duration::from_millis(250);

/// Binds the addresses of `Builder::listen`.
pub(super) async fn bind_given(settings: &Settings) -> Result<Vec<PeerListener>, StartError> {
    bind(&settings.listen.join(","), &settings.encryption(), settings.engine.start_timeout()).await
}

/// Binds the addresses of a node without a log, which `group` expects.
pub(super) async fn bind_as(
    settings: &Settings,
    id: NodeId,
    group: &Membership,
) -> Result<Vec<PeerListener>, StartError> {
    if !settings.listens_as_member() {
        return bind_given(settings).await;
    }
    let stored = address_in(group, id);
    let (Some(old), Some(new)) =
        (stored, settings.address.as_deref().filter(|new| Some(*new) != stored))
    else {
        return bind_either(settings, [stored, settings.given_address()]).await;
    };
    // The members trust a new address only from a disk that they know, so they first connect to the
    // old address.
    let encryption = settings.encryption();
    let Ok(mut listeners) = bind(old, &encryption, Duration::ZERO).await else {
        return bind_either(settings, [Some(new), stored]).await;
    };
    match bind(new, &encryption, Duration::ZERO).await {
        Ok(more) => listeners.extend(more),
        // The two may be names of one socket.
        Err(error) => tracing::warn!(%error, address = old, "listening only on the stored address"),
    }
    Ok(listeners)
}

/// Binds the newer one of the address in the settings and the `stored` one. The settings are older
/// if they still have the address with which the node was `founded`.
pub(super) async fn bind_newer(
    settings: &Settings,
    founded: Option<&str>,
    stored: Option<&str>,
) -> Result<Vec<PeerListener>, StartError> {
    let given = settings.given_address();
    let is_older = given == founded && settings.address.is_none();
    bind_either(settings, if is_older { [stored, given] } else { [given, stored] }).await
}

/// Binds the first address, or else the second one. A group of one may have none.
async fn bind_either(
    settings: &Settings,
    choices: [Option<&str>; 2],
) -> Result<Vec<PeerListener>, StartError> {
    let encryption = settings.encryption();
    let bind = |address| bind(address, &encryption, settings.engine.start_timeout());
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

/// Returns the address of each member that has one.
pub(super) fn addresses(membership: &Membership) -> BTreeMap<NodeId, String> {
    let members = membership.members().iter().filter(|member| !member.address.is_empty());
    members.map(|member| (member.id, member.address.clone())).collect()
}

/// Returns this node's address in the newest configuration that contains it. A removed node listens
/// too, so that a member can tell it of its removal.
pub(super) fn stored_address(recovered: &Recovered) -> Option<&str> {
    let id = recovered.identity.node_id;
    let (_, newest) = recovered.memberships.iter().rfind(|(_, it)| it.member(id).is_some())?;
    address_in(newest, id)
}

pub(super) fn address_in(group: &Membership, id: NodeId) -> Option<&str> {
    Some(group.member(id)?.address.as_str()).filter(|it| !it.is_empty())
}

/// Binds addresses of the form `host:port` with an optional scheme, separated by commas.
pub(super) async fn bind(
    addresses: &str,
    encryption: &Encryption,
    limit: Duration,
) -> Result<Vec<PeerListener>, StartError> {
    let mut listeners = Vec::new();
    for address in addresses.split_terminator(',').map(str::trim) {
        let (scheme, authority) = match address.split_once("://") {
            Some((scheme, rest)) => (Some(scheme), rest.trim_end_matches('/')),
            None => (None, address),
        };
        if scheme == Some("https") && !encryption.has_tls {
            let reason =
                format!("cannot listen on {address}: https needs certificates; call Builder::tls");
            return Err(StartError::settings(reason));
        }
        let listener = listen(authority, limit).await.map_err(|error| {
            let (kind, hint) = match error.kind() {
                ErrorKind::AddrInUse => {
                    (Kind::AddressInUse, "stop the process that uses it, or choose another port")
                }
                _ => (Kind::Transport, "choose an address of this machine"),
            };
            kind.error(format!("cannot listen on {address} for peers: {error}; {hint}"))
        })?;
        if !listener.is_loopback() {
            encryption.check_reachable(address)?;
        }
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

/// Binds an address. Retries for `limit` while its DNS name is missing or resolves to another
/// machine, because a new pod often runs before its record exists.
async fn listen(authority: &str, limit: Duration) -> io::Result<Box<dyn Listener>> {
    use ErrorKind::{AddrInUse, InvalidInput, PermissionDenied};

    let deadline = Instant::now() + limit;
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
