//! [`CoreTransport`], the transport for a program that drives the core from an event loop of its own.
//!
//! A member that has lost its disk has forgotten its votes and entries. The transport refuses such a
//! member only if it knows the disk that the group has recorded. So the transport must learn each
//! membership before this node acknowledges it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kontiki_core::{Envelope, Index, Membership, NodeId, Raft, Transport};

use super::GrpcTransport;
use crate::config::{ClusterId, Config, ConfigError, Identity};
use crate::protocol::proto::Standing;
use crate::services::messages::Inbound;

/// A [`GrpcTransport`] that takes its peers from a core.
///
/// Starting and sending need the core, so the addresses, the recorded disks and the removed members are
/// never older than a message. The caller can ignore
/// [`Effect::MembershipChanged`](kontiki_core::Effect::MembershipChanged).
#[derive(Debug)]
pub struct CoreTransport {
    grpc: GrpcTransport,
    /// The newest membership that the transport knows.
    membership: Arc<Membership>,
    /// True if the transport knows that `membership` is committed.
    is_committed: bool,
}

/// The reason why a [`CoreTransport`] does not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CoreTransportError {
    /// The core has no incarnation, or does not [count recorded disks](Raft::counting_recorded_disks).
    #[error(
        "the core cannot notice a lost disk, and could then lose acknowledged writes; set \
         `Config::incarnation` to that of the log, and call `Raft::counting_recorded_disks`"
    )]
    DisksNotCounted,
    /// A setting or an address is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

impl CoreTransport {
    /// Creates a transport for the members that `raft` knows. A node that waits to be added knows none,
    /// and needs the present members in `peers`. The addresses of the membership replace those of `peers`.
    ///
    /// The transport takes the id and the [incarnation](kontiki_core::Config::incarnation) of this node from
    /// `raft`. Call [`serve`](GrpcTransport::serve) afterwards.
    ///
    /// # Errors
    /// Returns an error if `raft` cannot notice a lost disk, or if a setting or an address in `peers` is invalid.
    ///
    /// # Panics
    /// Panics outside of a tokio runtime.
    pub fn start(
        raft: &Raft,
        cluster: ClusterId,
        config: Config,
        peers: &BTreeMap<NodeId, String>,
        inbound: Inbound,
    ) -> Result<Self, CoreTransportError> {
        let incarnation = raft.counted_incarnation().ok_or(CoreTransportError::DisksNotCounted)?;
        let identity = Identity { cluster, node: raft.id(), incarnation };
        let grpc = GrpcTransport::start(identity, config, peers, inbound)?;
        if raft.last().index == Index::ZERO && raft.membership().voters().eq([raft.id()]) {
            // The only founder calls no peer, so only a call can show that its group exists.
            grpc.set_standing(Standing::Founding);
        }
        let membership = Arc::clone(raft.membership());
        let transport = Self { grpc, membership, is_committed: false };
        if let Some(committed) = raft.snapshot_at(raft.commit_index())
            && !transport.is_history(&committed.membership)
        {
            transport.grpc.follow(&committed.membership);
            transport.grpc.publish_membership(committed.membership_index, committed.membership);
        }
        transport.add_members();
        Ok(transport)
    }

    /// Adopts the membership of `raft`, and then sends the messages as [`Transport::send`] does. Call this
    /// after each event, also without messages.
    ///
    /// # Panics
    /// May panic outside of a tokio runtime.
    pub fn send(&mut self, raft: &Raft, envelopes: &mut Vec<Envelope>) {
        if !Arc::ptr_eq(&self.membership, raft.membership()) {
            self.membership = Arc::clone(raft.membership());
            self.is_committed = false;
            self.add_members();
        }
        // A removed node stops for good when it is refused, so a removal counts only once it is committed.
        if !self.is_committed && raft.membership_index() <= raft.commit_index() {
            self.is_committed = true;
            if !self.is_history(&self.membership) {
                self.grpc.follow(&self.membership);
                self.grpc.publish_membership(raft.membership_index(), Arc::clone(&self.membership));
            }
        }
        self.grpc.send(envelopes);
    }

    /// Returns the transport itself, to serve peers, to send snapshots and to read statistics.
    pub fn grpc(&self) -> &GrpcTransport {
        &self.grpc
    }

    /// Adds the addresses and the disks of the newest membership, and removes no peer.
    fn add_members(&self) {
        let is_history = self.is_history(&self.membership);
        for member in self.membership.members() {
            if !member.address.is_empty()
                && let Err(error) = self.grpc.set_peer(member.id, &member.address)
            {
                tracing::warn!(%error, "invalid member address");
            }
            if let Some(incarnation) = member.incarnation.filter(|_| !is_history) {
                self.grpc.expect_incarnation(member.id, incarnation);
            }
        }
    }

    /// Returns whether a membership may be older than this node. A new member replays such memberships
    /// while it catches up, and must neither drop nor refuse a present member because of them.
    fn is_history(&self, membership: &Membership) -> bool {
        let Identity { node, incarnation, .. } = self.grpc.identity();
        let own = membership.member(node);
        own.is_none_or(|own| own.incarnation.is_some_and(|disk| disk != incarnation))
    }
}
