//! Decides when a host may run groups besides the root: once the root has committed its disk.
//!
//! A majority of the root has then agreed on the beginning of the cluster, and knows this host with this
//! disk. Before that, the host may have restored a backup for the second time, and its replicas would
//! form majorities with those of other such hosts.

use kontiki_core::{Incarnation, Raft};

/// Returns whether the root has committed this disk as that of its member.
pub(super) fn is_admitted(root: &Raft, disk: Option<Incarnation>) -> bool {
    let own = root.committed_membership().and_then(|hosts| hosts.member(root.id()));
    own.is_some_and(|own| own.incarnation == disk)
}
