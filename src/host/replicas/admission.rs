//! Decides when a host may run groups besides the root: once the root has committed its disk.
//!
//! A majority of the root has then agreed on the beginning of the cluster, and knows this host with this
//! disk. Before that, the host may have restored a backup for the second time, and its replicas would
//! form majorities with those of other such hosts.

use kontiki_core::{Incarnation, Raft, Saved, SavedReplica};

/// Returns whether the root has committed this disk as that of its member.
pub(super) fn is_admitted(root: &Raft, disk: Option<Incarnation>) -> bool {
    let own = root.committed_membership().and_then(|hosts| hosts.member(root.id()));
    own.is_some_and(|own| own.incarnation == disk)
}

/// Returns whether these replicas prove that their host was admitted in an earlier run. Its groups then
/// do not wait for the root, whose commit index need not be durable.
pub(crate) fn was_admitted(replicas: &[SavedReplica]) -> bool {
    replicas
        .iter()
        .any(|SavedReplica { founding, saved, .. }| founding.backup().is_none() || has_run(saved))
}

/// Returns whether a replica has more than a restore writes: a snapshot, and a later term without a vote.
fn has_run(saved: &Saved) -> bool {
    let last = saved.log.last();
    last != saved.log.base()
        || last.term == saved.hard_state.term
        || saved.hard_state.vote.is_some()
}
