//! Split-brain protection: tells the nodes of this group from *foreign nodes*, which belong to
//! another group but may have the same ids, addresses and cluster id.
//!
//! The identity of a group is the set of its disks, and [`decide`] has the rules.
//!
//! A foreign node is refused and reported. Its claims have no effect: a rejection that stops a node
//! for good must come from a disk that the node knows. If the disk of the sender cannot be checked,
//! the rejection counts once most of the other members have sent one, or if the sender's release
//! cannot show its disk. A node that has no evidence of a group yet trusts every rejection, because
//! it must not bootstrap a second group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::Uri;
use kontiki_core::NodeId;
use kontiki_core::internal::handshake::{Claim, DiskMatch, Facts, Known, Verdict, decide};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::Handshaker;
use crate::net::failure::Failure;
use crate::peers::event::{PeerEvent, report};
use crate::peers::peer::Peer;
use crate::protocol::hello::Hello;
use crate::protocol::proto::Standing;
use crate::protocol::refusal::{HandshakeError, Refused};

/// The most foreign nodes that are reported.
const CONFLICTS_MAX: usize = 16;
/// The time for which a foreign node is reported after it was last met, in handshake timeouts.
const CONFLICT_MEMORY: u32 = 20;

/// The evidence that this node has of its own group, and the foreign nodes that it has met.
#[derive(Debug, Default)]
pub(crate) struct ForeignClusters(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    standing: Standing,
    /// True if the settings say that the group exists.
    expects_history: bool,
    /// The peers that reject this node for good, but cannot prove that they belong to its group.
    unproven: BTreeSet<NodeId>,
    /// The description of each foreign node, and the end of its report.
    conflicts: BTreeMap<NodeId, (String, Instant)>,
}

impl ForeignClusters {
    pub(crate) fn standing(&self) -> Standing {
        self.lock().standing
    }

    pub(crate) fn set_standing(&self, standing: Standing) {
        self.lock().standing = standing;
    }

    pub(crate) fn expects_history(&self) -> bool {
        self.lock().expects_history
    }

    pub(crate) fn expect_history(&self) {
        self.lock().expects_history = true;
    }

    /// Describes the foreign nodes that were met recently.
    pub(crate) fn conflicts(&self) -> Vec<String> {
        let conflicts = &mut self.lock().conflicts;
        conflicts.retain(|_, (_, until)| Instant::now() < *until);
        conflicts.values().map(|(text, _)| text.clone()).collect()
    }

    pub(crate) fn on_accepted_by(&self, peer: NodeId) {
        self.lock().unproven.remove(&peer);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl Handshaker {
    /// Returns whether the caller knows this node by its present disk, if it knows any.
    pub(crate) fn is_named_disk(&self, hello: &Hello) -> Option<bool> {
        hello.claim.your_disk.map(|disk| disk == self.identity.incarnation)
    }

    /// Returns whether this node is connected to a majority of the voters, counting itself.
    pub(crate) fn has_majority(&self) -> bool {
        let is_connected = |id| self.peers.get(id).is_some_and(|peer| peer.is_connected());
        self.peers.membership().is_some_and(|(_, group)| {
            group.has_quorum(|id| id == self.identity.node || is_connected(id))
        })
    }

    /// Returns whether this node is a founder that knows of no recorded disk.
    pub(crate) fn awaits_first_leader(&self) -> bool {
        let is_recorded = |peer: &Arc<Peer>| matches!(peer.known(), Known::Recorded(_));
        self.peers.membership().is_some_and(|(_, group)| {
            group.members().iter().all(|member| member.incarnation.is_none())
        }) && !self.peers.members().iter().any(is_recorded)
    }

    /// Refuses a caller that belongs to another group, or is about to found (bootstrap) one.
    pub(crate) fn check_same_cluster(&self, hello: &Hello) -> Result<(), HandshakeError> {
        let from = hello.from.node;
        let node = self.identity.node;
        if hello.from == self.identity {
            return Ok(()); // This node has the former address of the member that it calls.
        }
        let sender = hello.claim.standing.for_rules();
        let known = self.peers.get(from).map_or(Known::Nothing, |peer| peer.known());
        let known = match known.compare(hello.from.incarnation, sender) {
            DiskMatch::Unknown | DiskMatch::Replaces if self.peers.is_removed(from) => {
                Known::Removed
            }
            _ => known,
        };
        // The caller has named the disk of the node that it wanted to reach.
        let named = hello.claim.your_disk.filter(|_| hello.to == node);
        let claim = Claim::of_disk(named, self.identity.incarnation);
        let standings = (self.foreign.standing(), hello.claim.standing);
        // The founders may not have found the existing group, because it has other members by now.
        // It may also know this node as a later generation, which differs in the high bits.
        let is_meant = hello.to.get() as u32 == node.get() as u32;
        let knows_other_disk = is_meant && self.is_named_disk(hello) == Some(false);
        if standings == (Standing::Founding, Standing::Recorded) && knows_other_disk {
            let cluster = hello.from.cluster;
            let has_majority = hello.claim.has_majority;
            report(&self.events, PeerEvent::FoundedBefore { peer: from, cluster, has_majority });
        }
        let facts = Facts {
            is_same_cluster: hello.from.cluster == self.identity.cluster,
            receiver: standings.0.for_rules(),
            sender,
            sender_disk: hello.from.incarnation,
            known,
            claim,
        };
        let error = match decide(&facts) {
            Verdict::NotMember => HandshakeError::NotMember { from, node },
            Verdict::OtherCluster => HandshakeError::Cluster {
                from,
                theirs: hello.from.cluster,
                node,
                ours: self.identity.cluster,
            },
            // The handshake is not confirmed yet, so it cannot stop this node.
            Verdict::Foreign | Verdict::ReceiverRejected | Verdict::OtherRecordedDisk => {
                HandshakeError::Foreign { from, node }
            }
            // `Peer::check_incarnation` refuses another disk, once the handshake is confirmed.
            Verdict::Admit | Verdict::OtherDisk => return Ok(()),
        };
        self.report_conflict(from, error.to_string());
        Err(error)
    }

    /// Reports a rejection by a foreign node, and downgrades it so that it cannot stop this node.
    pub(crate) fn screen_rejection(
        &self,
        peer: &Peer,
        address: &Uri,
        mut failure: Failure,
    ) -> Failure {
        let Some(rejection) = &mut failure.rejection else { return failure };
        match rejection.reason {
            Refused::Removed | Refused::Incarnation { .. } | Refused::NotMember
                if !self.trusts_rejection(peer, rejection.is_named_disk) =>
            {
                rejection.reason = Refused::Other;
                failure.message = format!(
                    "a node that is not known to belong to this group rejects this node, which \
                     keeps running; check which process has the address of member {:#}",
                    peer.id
                );
            }
            Refused::Stranger | Refused::Cluster { .. } => {}
            _ => return failure,
        }
        self.report_conflict(peer.id, format!("at {address}: {}", failure.message));
        failure
    }

    /// Returns whether a final rejection comes from this node's own group.
    fn trusts_rejection(&self, peer: &Peer, is_named_disk: Option<bool>) -> bool {
        // A node without any evidence of a group has nothing to lose, and must not found a second one.
        if matches!(self.foreign.standing(), Standing::Unspecified | Standing::Founding) {
            return true;
        }
        is_named_disk.unwrap_or_else(|| {
            // This node has never seen the peer's disk.
            let members = self.peers.members();
            let unproven = &mut self.foreign.lock().unproven;
            unproven.insert(peer.id);
            unproven.retain(|id| members.iter().any(|member| member.id == *id));
            2 * unproven.len() > members.len()
        })
    }

    fn report_conflict(&self, node: NodeId, text: String) {
        let now = Instant::now();
        let conflicts = &mut self.foreign.lock().conflicts;
        conflicts.retain(|id, (_, until)| *id != node && now < *until);
        if conflicts.len() < CONFLICTS_MAX {
            conflicts.insert(node, (text, now + self.config().handshake_timeout * CONFLICT_MEMORY));
        }
    }
}
