//! Split-brain protection at bootstrap: a host may run groups besides the root (the group of all
//! hosts) only once the root has committed the identity of its disk.
//!
//! A majority of the root has then agreed on how the cluster was bootstrapped, and knows this host
//! with this disk. Before that, the host may have restored a backup for the second time, and its
//! replicas would form majorities with those of other such hosts.

use kontiki_core::Raft;

/// Returns whether the root has committed the disk of this member.
pub(super) fn is_admitted(root: &Raft) -> bool {
    let own = root.committed_membership().and_then(|hosts| hosts.member(root.id()));
    own.is_some_and(|own| own.incarnation == root.incarnation())
}
