//! Restore of a multi-Raft backup: creates the replicas of one founder (an initial host) from an
//! [`Archive`].
//!
//! The founders compute the same members for each group without communicating. A voter stays on its
//! host if that host is a founder, and otherwise goes to the founder with the fewest replicas so
//! far. A group has at most one voter on each founder, and loses its learners. One atomic write
//! creates all replicas of a founder, so an interrupted restore can be repeated.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{
    Change, Entries, Entry, GroupChange, GroupWrite, HardState, Index, Membership, NodeId, Payload,
    ReplicaId, Snapshot, SnapshotMark, SnapshotSource, SnapshotStore, SnapshotStoreError, Ticket,
    Write,
};

use crate::backup::archive::Archive;
use crate::backup::restore::{Restore, restore_from};
use crate::backup::{Backup, BackupError};
use crate::options::{Identity, Options};
use crate::wal::Wal;
use crate::wal::recovered::Recovered;

const CHUNK_BYTES: usize = 256 << 10;

impl Archive {
    /// Returns a checksum of the whole archive.
    pub fn check(&self) -> u32 {
        self.whole.check
    }

    /// Creates a log with only the root, like [`Wal::restore`].
    pub fn restore_root(
        &self,
        dir: &Path,
        identity: Identity,
        founders: &Membership,
        now: Duration,
        options: &Options,
    ) -> Result<(Wal, Recovered), BackupError> {
        let term = Restore::new(&self.path, now).first_term(&self.whole)?;
        restore_from(&self.whole, &self.root, term, dir, identity, founders, options)
    }

    /// Adds this founder's replicas to such a log, and `command` to its root, all or none. Does nothing
    /// if that was done before.
    pub fn restore_groups(
        &self,
        log: &mut Wal,
        root: &Recovered,
        command: Bytes,
        now: Duration,
    ) -> Result<(), SnapshotStoreError> {
        let last = self.root.snapshot().last;
        if root.log.last_index() > last.index {
            return Ok(());
        }
        let mut loads = root.founders.members().iter().map(|it| (it.id, 0)).collect();
        let mut writes = Vec::new();
        for (group, founding, part) in &self.groups {
            let replica = ReplicaId { group: *group, member: root.identity.node_id };
            let membership = Arc::new(new_members(&part.snapshot().membership, &mut loads));
            if membership.is_voter(replica.member) {
                let base = part.snapshot().last;
                let snapshot = Snapshot { last: base, membership, membership_index: Index::ZERO };
                copy_snapshot(part, &*log.groups().snapshots(replica), &snapshot)?;
                let term = Restore::new(&self.path, now).first_term(&Backup::of(part))?;
                let first = Write {
                    hard_state: Some(HardState { term, vote: None, commit: base.index }),
                    snapshot: Some(Box::new(SnapshotMark { snapshot, base })),
                    ..write_of(Entries::default())
                };
                // The backup in the founding keeps a later, empty replica from bootstrapping the
                // group again.
                let create = GroupChange::Create(founding.clone().with_backup(self.check()));
                writes.extend(
                    [create, GroupChange::Write(first)]
                        .map(|change| GroupWrite { replica, change }),
                );
            }
        }
        let entry =
            Entry { index: last.index.next(), term: last.term, payload: Payload::Command(command) };
        Ok(log.persist_groups(&[write_of(entry.into())], &writes)?)
    }
}

/// Copies the state of `from` into a store, and publishes it with the metadata `snapshot`.
pub fn copy_snapshot(
    from: &dyn SnapshotSource,
    store: &dyn SnapshotStore,
    snapshot: &Snapshot,
) -> Result<(), SnapshotStoreError> {
    let mut sink = store.build(snapshot)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match from.read_at(sink.offset(), &mut chunk)? {
            0 => return sink.publish(),
            count => sink.write(&chunk[..count])?,
        }
    }
}

fn write_of(entries: Entries) -> Write {
    Write {
        ticket: Ticket(0),
        truncate: None,
        entries,
        hard_state: None,
        snapshot: None,
        knowledge: None,
    }
}

/// Returns the voters of a group in the new cluster, with their priorities, and adds them to the loads.
fn new_members(old: &Membership, loads: &mut BTreeMap<NodeId, usize>) -> Membership {
    let mut priorities = BTreeMap::new();
    let mut displaced = Vec::new();
    for voter in old.voters().filter_map(|id| old.member(id)) {
        // The id of a host that was replaced has grown by multiples of 2^32.
        let ids = [Some(voter.id.host()), NodeId::new(voter.id.get() % (1 << 32))];
        match ids
            .into_iter()
            .flatten()
            .find(|id| loads.contains_key(id) && !priorities.contains_key(id))
        {
            Some(host) => _ = priorities.insert(host, voter.priority),
            None => displaced.push(voter.priority),
        }
    }
    for priority in displaced {
        let free = loads.iter().filter(|(id, _)| !priorities.contains_key(*id));
        priorities.extend(free.min_by_key(|(_, load)| **load).map(|(id, _)| (*id, priority)));
    }
    priorities.keys().for_each(|id| *loads.entry(*id).or_default() += 1);
    let equals =
        Membership::new(priorities.keys().copied()).expect("there are voters and founders");
    let changes: Vec<_> =
        priorities.into_iter().map(|(id, it)| Change::SetPriority(id, it)).collect();
    equals.changed(&changes, |_| false).unwrap_or(equals)
}
