//! Undo support for a shared log: keeps the segments with entries that a repair has removed from a
//! replica's log, and finds those entries again.
//!
//! A read error may be transient, so a later start may be able to read the *former* log, the log
//! before the repair. Its segments stay until each repaired replica has reached its *repair
//! target*, the former end of its log. `repair/undo.rs` has the design.

use std::sync::Arc;

use kontiki_core::{GroupId, ReplicaId};

use crate::disk::{Access, DiskError, list_dir};
use crate::error::OpenError;
use crate::files::store::Store;
use crate::format::state::State;
use crate::logs::shared::files::GroupFiles;
use crate::logs::shared::index::Location;
use crate::logs::shared::record::Subject;
use crate::logs::shared::segments;
use crate::logs::shared::writer::SharedLog;
use crate::repair::shared::replay::{Logs, is_live};
use crate::repair::shared::scan::{IntactRecord, Scan};
use crate::repair::undo::{FormerEntries, FormerLog, UndoFile};

impl SharedLog {
    /// Keeps the segments that the undo files need, until each replica has reached its repair target.
    pub(super) fn keep_former_logs(&mut self, store: &Store) -> Result<(), DiskError> {
        let files = UndoFile::list(&*store.disk, &store.dir)?;
        let Some(segment) = files.iter().map(|file| file.segment).max() else { return Ok(()) };
        self.kept.last_segment = segment;
        self.kept.files.extend(files.into_iter().map(|file| file.path));
        for (&group, slot) in &self.catalog.slots {
            let Some(replica) = slot.group().replica else { continue };
            let target = match group {
                GroupId::ROOT => store.meta.repair_target,
                _ => replica.knowledge.repair_target,
            };
            let id = ReplicaId { group, member: replica.member };
            self.kept.targets.extend(target.map(|target| (id, target.last)));
        }
        Ok(())
    }

    /// Writes an undo file for the log that a replica is about to discard because its snapshot is
    /// unusable.
    pub(super) fn keep_former_log(
        &mut self,
        store: &Store,
        replica: ReplicaId,
        state: State,
    ) -> Result<(), DiskError> {
        let last = state.log.last();
        let log =
            FormerLog { replica, needs_snapshot: true, content: FormerEntries::Shared(state) };
        let Store { disk, dir, meta, segment, .. } = store;
        let file =
            UndoFile::write(&**disk, dir, meta.identity.incarnation, segment.number, &[log])?;
        self.kept.last_segment = file.segment;
        self.kept.files.push(file.path);
        self.kept.targets.push((replica, last));
        Ok(())
    }
}

/// Looks for the entries of these logs in all segments, also in the quarantined ones.
pub(crate) fn read(store: &Store, logs: &Logs) -> Result<GroupFiles, OpenError> {
    let Store { disk, dir, meta, .. } = store;
    let files = GroupFiles::new(Arc::clone(disk), dir, meta.first_identity());
    let mut index = files.index();
    for (&group, (member, log)) in logs {
        index.create(ReplicaId { group, member: *member }, log.base().index, log.last_index());
    }
    let mut names = list_dir(&**disk, dir)?;
    names.sort_unstable();
    for name in names {
        let Some(number) = segments::number_in(name.trim_end_matches(".damaged")) else { continue };
        let opened =
            segments::open_at(&**disk, dir.join(name), files.identity(), number, Access::Read)?;
        let Some(segment) = opened.map(Arc::new) else { continue };
        index.space().add(Arc::clone(&segment));
        let mut scan = Scan::new(&segment, segment.start, segment.sectors);
        while let Some(IntactRecord { record, stream_offset, .. }) = scan.next()? {
            let position = record.frame.position;
            if let Subject::Entry(replica) = record.subject
                && is_live(logs, replica, position)
            {
                let location = Location { address: 0, payload_bytes: record.frame.payload_bytes };
                index.put(replica.group, position.index, &[location], stream_offset);
            }
        }
    }
    drop(index);
    Ok(files)
}
