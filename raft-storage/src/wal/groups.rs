//! The calls of `Wal` for the groups of a multi-Raft host, besides the root (the group of all
//! hosts): lists their durable state, and repairs a snapshot that a replica cannot load.
//!
//! The repair changes nothing unless the snapshot is really damaged or missing. The replica then
//! keeps its vote, and continues from a newer snapshot or with an empty log. The former end of its
//! log becomes its *repair target*, which it must reach again before it campaigns.

use kontiki_core::{GroupId, ReplicaId, SavedReplica};

use crate::error::WalError;
use crate::wal::{Wal, Writer};

/// The groups of a log, without the root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SavedGroups {
    /// The replicas, by ascending group.
    pub replicas: Vec<SavedReplica>,
    /// The removed replica of the highest generation of each group that has one.
    pub tombstones: Vec<ReplicaId>,
    /// The groups that had lost entries or their snapshot when the log was opened. They have a
    /// repair target, unless a snapshot replaces all lost entries.
    pub damaged: Vec<GroupId>,
}

impl Wal {
    /// Returns the durable state of the other groups. Takes time in proportion to their number.
    pub fn saved_groups(&self) -> SavedGroups {
        let Writer::Shared(log) = &self.writer else { return SavedGroups::default() };
        let mut saved = SavedGroups { damaged: log.damaged.clone(), ..Default::default() };
        for (&group, slot) in &log.catalog.slots {
            saved.tombstones.extend(slot.tombstone.map(|member| ReplicaId { group, member }));
            saved.replicas.extend(slot.group().replica.and_then(|it| it.into_saved(group)));
        }
        saved
    }

    /// Verifies all data of the snapshot after which the log of a replica begins. Call it for a
    /// replica that is not running, if its state machine cannot load that snapshot.
    ///
    /// If the snapshot is damaged or missing, the replica continues from a newer one or with an
    /// empty log, and gets a repair target. Returns its new state, which is durable. Returns `None`
    /// and changes nothing if the snapshot is intact, or the replica has none or does not exist.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the snapshot has a newer format.
    pub fn repair_snapshot(&mut self, id: ReplicaId) -> Result<Option<SavedReplica>, WalError> {
        self.check_usable()?;
        let Self { writer: Writer::Shared(log), store, .. } = self else { return Ok(None) };
        let Some(replica) = log.without_unusable_snapshot(store, id)? else {
            return Ok(None);
        };
        log.update_replica(id.group, |old| old.clone_from(&replica));
        let written = log.write_pending(store).and_then(|()| log.collect(store));
        self.poison_on_error(written)?;
        Ok(replica.into_saved(id.group))
    }
}
