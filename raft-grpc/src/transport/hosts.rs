//! Multi-Raft multiplexing: carries the messages of a *host*, which runs many groups, on the two
//! *lanes* of each peer: the connections for urgent messages and for entries. The *root* is the
//! group of all hosts, and *notes* are the messages of the hosts themselves.
//!
//! ```text
//!  send ──────────► root ───┐                      ┌──────────────► Inbound
//!  send_to_hosts ─► notes ──┼─► Outgoing ─► Reader ┴─► Backlog ───► HostInbound
//!                 └► groups ┘
//! ```
//! The root group has priority over notes, and notes over the other groups. Each of the three has
//! its own limit. The reader never waits for a [`HostInbound`], because the root's messages would
//! wait with it.

use std::collections::BTreeMap;

use kontiki_core::{GroupId, HostMessage, NodeId};

use super::GrpcTransport;
use crate::config::{Config, ConfigError, Identity};
use crate::peers::route::Route;
use crate::services::messages::{HostInbound, Inbound};

/// Hosts of many groups.
impl GrpcTransport {
    /// Does the same as [`start`](Self::start), for a node that hosts groups. Its handshake says
    /// so. `inbound` receives the messages of the root group, and `groups` all others.
    ///
    /// # Errors
    /// Returns an error if a setting or an address is invalid.
    ///
    /// # Panics
    /// Panics outside of a tokio runtime.
    #[doc(alias = "multi-raft")]
    pub fn start_host(
        identity: Identity,
        config: Config,
        peers: &BTreeMap<NodeId, String>,
        inbound: Inbound,
        groups: HostInbound,
    ) -> Result<Self, ConfigError> {
        Self::start_with(identity, config, peers, inbound, Some(groups))
    }

    /// Queues messages for other hosts, and leaves the vector empty. Never blocks.
    ///
    /// Messages keep their order within a lane and group, and notes among themselves. The root
    /// group is sent first, then notes, and then the other groups take turns of up to
    /// [`batch_bytes_max`](Config::batch_bytes_max).
    ///
    /// These limits hold for each peer, beside those of the root group. A message counts as 128
    /// bytes plus its entries or its note.
    ///
    /// | messages | limit | default |
    /// |---|---|--:|
    /// | notes | 4 × [`control_bytes_max`](Config::control_bytes_max) | 4 MiB |
    /// | control lane of all groups | 8 × `control_bytes_max` | 8 MiB |
    /// | bulk lane of all groups | 2 × [`bulk_bytes_max`](Config::bulk_bytes_max) | 64 MiB |
    ///
    /// A group may fill half of the space that the other groups leave, so a busy group does not
    /// displace them.
    ///
    /// [`stats`](Self::stats) counts the messages that are dropped because they exceed a limit, or
    /// because the peer is not a host. [`misdirected`](Self::misdirected) also counts messages that
    /// name the root group, and all messages if this node is not a host.
    pub fn send_to_hosts(&self, messages: &mut Vec<HostMessage>) {
        let node = self.handshaker.identity.node;
        let is_host = self.handshaker.is_host();
        let route = |message: &HostMessage| {
            let is_root = matches!(message, HostMessage::Raft { group: GroupId::ROOT, .. });
            let is_valid = is_host && !is_root && message.from() == node;
            is_valid.then(|| (message.to(), Route::of_host(message)))
        };
        self.handshaker.peers.queue(messages, route, |queue, message| queue.push_for_host(message));
    }
}
