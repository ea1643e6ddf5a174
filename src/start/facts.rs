//! Gathers the inputs of the bootstrap decision: facts from the log, and the replies to a discovery
//! RPC to the other nodes.
//!
//! A log is *provisional* if no leader has written to it: it is empty or has only a restored
//! backup, and has lost no entries. A *mark* is the part of a disk id that discovery replies show.

use kontiki_core::internal::handshake::mark;
use kontiki_core::{Incarnation, Index, Membership};
use kontiki_driver::life::{Disk, Knows, Log, Provisional, Reply, Senders, is_known};
#[cfg(feature = "grpc-plaintext")]
use kontiki_grpc::internal::{Found, find_groups};
#[cfg(feature = "grpc-plaintext")]
use kontiki_grpc::{Config, DiscoverError, Discovered};
use kontiki_storage::{Identity, Recovered, TERM_JUMP_MIN, Wal};

use super::log::Log as OpenLog;
use super::own_log;
use super::settings::Settings;
use crate::saved::was_admitted;

/// The result of one round of discovery RPCs to the nodes in the settings.
#[derive(Default)]
pub(super) struct Discovery {
    pub(super) replies: Vec<Reply>,
    /// The senders of the replies, in the same order.
    #[cfg(feature = "grpc-plaintext")]
    pub(super) found: Vec<Found>,
    /// The reason why there is no reply.
    pub(super) failure: String,
    /// True if there is no reply, although a server runs at one of the addresses.
    pub(super) has_mismatch: bool,
}

#[cfg(feature = "grpc-plaintext")]
impl Discovery {
    pub(super) async fn run(transport: &Config) -> Self {
        match find_groups(&transport.seeds, transport).await {
            Ok(found) => {
                Self { replies: found.iter().map(reply).collect(), found, ..Self::default() }
            }
            Err(error) => Self {
                failure: error.to_string(),
                has_mismatch: matches!(error, DiscoverError::Mismatch { .. }),
                ..Self::default()
            },
        }
    }

    /// Returns the sender of a reply, and then the other senders of the same cluster.
    pub(super) fn members_like(&self, reply: usize) -> Vec<Found> {
        let mut members = self.found.clone();
        members.swap(0, reply);
        members.retain(|member| member.group.cluster == self.found[reply].group.cluster);
        members
    }
}

pub(super) fn senders(settings: &Settings) -> Senders {
    #[cfg(feature = "tls")]
    let has_authority = settings.tls.as_ref().is_some_and(|tls| tls.authority.is_some());
    #[cfg(not(feature = "tls"))]
    let has_authority = false;
    let is_plain = settings.seeds().split(',').any(|seed| seed.trim().starts_with("http://"));
    if has_authority && !is_plain { Senders::Certified } else { Senders::Anyone }
}

pub(super) fn of_identity(found: Option<Identity>) -> Disk {
    found.map_or(Disk::Empty, |found| Disk::Closed { cluster: found.cluster_id, id: found.node_id })
}

pub(super) fn of_log(log: &OpenLog, recovered: &Recovered) -> Log {
    let Identity { cluster_id, node_id: id, incarnation } = recovered.identity;
    let groups = || recovered.memberships.iter().map(|(_, group)| group);
    let knows = if groups().any(|group| is_known(group, id)) {
        Knows::Itself
    } else if groups().any(|group| !group.members().is_empty()) {
        Knows::Others
    } else {
        Knows::Nobody
    };
    let members = groups().next_back().into_iter().flat_map(|newest| newest.members());
    Log {
        cluster: cluster_id,
        id,
        mark: Incarnation::new(incarnation).map_or(0, mark),
        marks: members.filter_map(|member| Some((member.id, mark(member.incarnation?)))).collect(),
        knows,
        provisional: provisional(log, recovered),
        is_alone: is_alone(log, recovered),
    }
}

/// A group that was restored or recovered may have had other members, whose addresses are still in the
/// settings. A recovery leaves only its high term.
fn is_alone(log: &OpenLog, recovered: &Recovered) -> bool {
    let has_no_other = |group: &Membership| {
        let ids = group.members().iter().map(|member| member.id);
        ids.eq([recovered.identity.node_id]) && group.removed().is_empty()
    };
    recovered.log.last_index() > Index::ZERO
        && log.knowledge().backup_term.0 == 0
        && recovered.hard_state.term.0 < TERM_JUMP_MIN
        && recovered.memberships.iter().all(|(_, group)| has_no_other(group))
}

/// Returns `None` unless the log still ends in the term with which it was created. A restore stores
/// that term. Without it, every entry counts as written by a leader.
fn provisional(log: &OpenLog, recovered: &Recovered) -> Option<Provisional> {
    let last = recovered.log.last();
    let knowledge = log.knowledge();
    let has_lost_entries = recovered.repair_target.is_some() || knowledge.is_restored;
    let built_in = log.built_in();
    let is_unused = built_in.map_or_else(|| own_log::is_unused(recovered), Wal::is_unused);
    if has_lost_entries || built_in.is_some_and(|log| was_admitted(&log.saved_groups().replicas)) {
        None
    } else if last.index > Index::ZERO {
        (last.term == knowledge.backup_term).then_some(Provisional::Restored(last))
    } else if is_unused && !recovered.founders.members().is_empty() {
        Some(Provisional::Unused)
    } else {
        Some(Provisional::Empty)
    }
}

#[cfg(feature = "grpc-plaintext")]
fn reply(found: &Found) -> Reply {
    let Discovered { cluster, node, membership, joined, .. } = found.group.clone();
    let marks = found.marks.iter().copied().collect();
    Reply {
        node,
        cluster: cluster.0,
        membership,
        joined,
        marks,
        expects_history: found.expects_history,
        has_majority: found.has_majority,
    }
}
