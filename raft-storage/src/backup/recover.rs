//! Disaster recovery: creates a new cluster from the log of one member after a majority of the old
//! cluster is permanently lost. This is a manual, offline operation. Committed entries that this
//! member lacks are lost.
//!
//! The recovery first changes the cluster id, so that no old member can reach the new cluster. It
//! then appends a configuration with this node as the only voter, in a much higher term. That
//! commits all of its entries, even those that were not committed. A log that is damaged, is under
//! repair, or has several groups is refused.

use std::io;
use std::path::Path;
use std::time::Duration;

use kontiki_core::{
    Entries, Entry, HardState, Index, LogPosition, LogStore, Membership, NodeId, Payload, Ticket,
    Write,
};

use crate::backup::successor::{TermClock, successor_id};
use crate::disk::DiskError;
use crate::error::{OpenError, RecoverError};
use crate::files::meta::{Copies, Meta};
use crate::format::checksum::crc;
use crate::options::{Identity, OnDamage, Options, Owner};
use crate::wal::Wal;
use crate::wal::recovered::Recovered;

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
/// The first term follows from `now`, the time since 1970, so that it exceeds the fencing tokens that the old
/// cluster has issued without this node.
///
/// If the call is interrupted, run it again. A log [with groups](Wal::has_groups) is refused.
///
/// # Errors
/// See [`RecoverError`].
#[doc(alias("disaster recovery", "unsafe recovery", "quorum loss"))]
pub fn force_new_cluster(
    dir: &Path,
    cluster_id: u64,
    now: Duration,
    options: &Options,
) -> Result<Forced, RecoverError> {
    let mut survivor = Survivor::open(dir, options, |_| Ok(()))?;
    if survivor.recovered.identity.cluster_id == cluster_id {
        return Err(RecoverError::SameCluster { cluster_id });
    }
    let forced = survivor.leave_cluster(cluster_id, now)?;
    survivor.wal.close()?;
    Ok(forced)
}

/// Does the same as [`force_new_cluster`] if the log in `dir` belongs to the cluster of `lost`.
/// The new cluster has a [successor](crate::is_successor) of that id. Returns `None` if the log was
/// recovered before, so the call may be repeated at every start, also after an interruption.
///
/// # Errors
/// See [`RecoverError`]. A log of another cluster that was never recovered has the wrong owner.
pub fn recover_once(
    dir: &Path,
    lost: Owner,
    now: Duration,
    options: &Options,
) -> Result<Option<Forced>, RecoverError> {
    // The log has this intermediate cluster id between the first and the last step, so that an
    // interrupted recovery is recognized.
    let pending = successor_id(lost.cluster_id, crc(&lost.cluster_id.to_le_bytes()));
    let is_due = |found: Identity| [lost.cluster_id, pending].contains(&found.cluster_id);
    let copies = Copies::read(&*options.disk, dir).map_err(OpenError::Disk)?;
    if copies.newest().is_some_and(|meta| {
        !is_due(meta.identity) && meta.identity.cluster_id != meta.first_cluster_id
    }) {
        return Ok(None);
    }
    let mut survivor = Survivor::open(dir, options, |found| {
        if is_due(found) && found.node_id == lost.node_id {
            return Ok(());
        }
        Err(OpenError::WrongOwner { dir: dir.to_owned(), found: found.owner(), expected: lost })
    })?;
    let before = survivor.recovered.identity;
    let forced = match survivor.leave_cluster(pending, now) {
        Err(RecoverError::Alone { .. }) if before.cluster_id == pending => None,
        forced => Some(forced?),
    };
    let unique =
        [before.incarnation, survivor.wal.root_state().hard_state.term.0].map(u64::to_le_bytes);
    let salt = crc(unique.as_flattened());
    let cluster_id = match successor_id(pending, salt) {
        id if id == lost.cluster_id => successor_id(pending, !salt),
        id => id,
    };
    survivor.wal.set_cluster_id(cluster_id)?;
    let identity = survivor.wal.identity();
    survivor.wal.close()?;
    Ok(forced.map(|forced| Forced { identity, ..forced }))
}

/// The open log of the member that continues.
struct Survivor {
    wal: Wal,
    recovered: Recovered,
}

impl Survivor {
    fn open(
        dir: &Path,
        options: &Options,
        check: impl FnOnce(Identity) -> Result<(), OpenError>,
    ) -> Result<Self, OpenError> {
        // Each group would need a recovery of its own, from the host with its longest log.
        if Copies::read(&*options.disk, dir)?.newest().is_some_and(Meta::has_groups) {
            let reason = "the directory belongs to a host with several groups, which cannot be \
                          made a new cluster; salvage and restore each group instead";
            let error = io::Error::new(io::ErrorKind::Unsupported, reason);
            return Err(DiskError::new("recover", dir, 0, error).into());
        }
        // A repaired log may lack entries that it has acknowledged.
        let strict = Options { on_damage: OnDamage::Refuse, ..options.clone() };
        let (wal, recovered) = Wal::open_checked(dir, &strict, |_| true, check)?;
        Ok(Self { wal, recovered })
    }

    /// Makes this node the only member of the cluster `cluster_id`.
    fn leave_cluster(&mut self, cluster_id: u64, now: Duration) -> Result<Forced, RecoverError> {
        let (alone, dropped) = self.split_members()?;
        let clock = TermClock::at(now).ok_or(RecoverError::WrongClock { now })?;
        let (before, last) = (self.recovered.identity, self.recovered.log.last());
        // Change the cluster id first, so that no member of the old cluster can reach the new one.
        self.wal.set_cluster_id(cluster_id)?;
        let HardState { term, commit, .. } = self.recovered.hard_state;
        let term = clock.first_term(term).unwrap_or(term.next());
        let membership = LogPosition { term, index: last.index.next() };
        let payload = Payload::Membership(alone.into());
        self.wal.persist(&[Write {
            ticket: Ticket(0),
            truncate: None,
            entries: Entries::from(Entry { index: membership.index, term, payload }),
            hard_state: Some(HardState { term, vote: Some(before.node_id), commit }),
            snapshot: None,
            knowledge: None,
        }])?;
        Ok(Forced { before, identity: self.wal.identity(), dropped, commit, last, membership })
    }

    /// Returns the membership of this node alone, and the other members.
    fn split_members(&self) -> Result<(Membership, Vec<NodeId>), RecoverError> {
        let Recovered { identity, log, memberships, repair_target, .. } = &self.recovered;
        let dir = self.wal.dir().to_owned();
        if let Some(target) = repair_target {
            let last = log.last();
            return Err(RecoverError::Incomplete { dir, repair_target: target.last, last });
        }
        let members = memberships.last().map_or(&[][..], |(_, newest)| newest.members());
        let alone =
            memberships.last().and_then(|(_, newest)| newest.recovered_by(identity.node_id));
        let Some(alone) = alone.filter(|_| !members.is_empty()) else {
            return Err(RecoverError::NotJoined { dir });
        };
        let others = members.iter().map(|member| member.id).filter(|id| *id != identity.node_id);
        let dropped: Vec<NodeId> = others.collect();
        if dropped.is_empty() {
            return Err(RecoverError::Alone { dir });
        }
        Ok((alone, dropped))
    }
}
