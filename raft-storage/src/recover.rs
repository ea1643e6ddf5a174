//! Disaster recovery: creates a new cluster from the log of one member after a majority of the old
//! cluster is permanently lost. This is a manual, offline operation. Committed entries that this
//! member lacks are lost.

use std::path::Path;

use kontiki_core::{
    Entries, Entry, HardState, Index, LogPosition, LogStore, Member, Membership, NodeId, Payload,
    Ticket, Write,
};

use crate::error::{OpenError, RecoverError};
use crate::options::{Identity, OnDamage, Options};
use crate::wal::Wal;

/// The result of [`force_new_cluster`], including which entries may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forced {
    /// The identity of the log before the recovery.
    pub before: Identity,
    /// The identity of the log now.
    pub identity: Identity,
    /// The members of the old cluster that are not part of the new one.
    pub dropped: Vec<NodeId>,
    /// The newest commit index in this member's log. Entries up to this index were committed.
    pub commit: Index,
    /// The last entry of the old log. Entries after `commit` may or may not have been committed;
    /// they are committed now. Entries that the other members committed after `last` are lost.
    pub last: LogPosition,
    /// The membership entry that makes this node the only voter.
    pub membership: LogPosition,
}

/// Creates a new cluster, with this node as its only member, from the log in `dir`. Use it only
/// when a majority of the old cluster is permanently lost. Surviving members still belong to the
/// old cluster, and the new cluster rejects them.
///
/// If the call is interrupted, run it again.
///
/// # Errors
/// See [`RecoverError`].
pub fn force_new_cluster(
    dir: &Path,
    cluster_id: u64,
    options: &Options,
) -> Result<Forced, RecoverError> {
    // A repaired log may lack entries that it has acknowledged.
    let strict = Options { on_damage: OnDamage::Refuse, ..options.clone() };
    let (mut wal, recovered) = Wal::open_checked(dir, &strict, |_| Ok(()))?;
    let (before, last) = (recovered.identity, recovered.log.last());
    let dir = dir.to_owned();
    if before.cluster_id == cluster_id {
        return Err(RecoverError::SameCluster { cluster_id });
    }
    if let Some(repair_target) = recovered.repair_target {
        return Err(RecoverError::Incomplete { dir, repair_target: repair_target.last, last });
    }
    let newest = recovered.memberships.last().map(|(_, membership)| membership);
    let members = newest.map_or(&[][..], |membership| membership.members());
    let address = members.iter().find(|member| member.id == before.node_id);
    let address = address.map_or("", |member: &Member| member.address.as_str());
    let Some(alone) =
        Membership::founded([(before.node_id, address)]).filter(|_| !members.is_empty())
    else {
        return Err(RecoverError::NotJoined { dir });
    };
    let others = members.iter().map(|member| member.id).filter(|id| *id != before.node_id);
    let dropped: Vec<NodeId> = others.collect();
    if dropped.is_empty() {
        return Err(RecoverError::Alone { dir });
    }

    // Change the cluster id first, so that no member of the old cluster can reach the new one.
    wal.meta.identity.cluster_id = cluster_id;
    wal.meta.knowledge = Default::default(); // It describes the old cluster.
    wal.write_meta().map_err(OpenError::Disk)?;
    let identity = wal.identity();
    let HardState { term, commit, .. } = recovered.hard_state;
    let term = term.next();
    let membership = LogPosition { term, index: last.index.next() };
    let payload = Payload::Membership(alone.into());
    wal.persist(&[Write {
        ticket: Ticket(0),
        truncate: None,
        entries: Entries::from(Entry { index: membership.index, term, payload }),
        hard_state: Some(HardState { term, vote: Some(before.node_id), commit }),
        snapshot: None,
    }])?;
    wal.close()?;
    Ok(Forced { before, identity, dropped, commit, last, membership })
}
