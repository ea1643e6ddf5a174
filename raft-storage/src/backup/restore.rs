//! Restore from a backup: creates the log of a *founder*, one of the members that bootstrap the new
//! group.
//!
//! The founders restore independently, and must agree without communicating. Their logs begin after
//! the last entry of the backup, and their cluster id is derived from the backup and the members.
//! Only their first terms differ, because those depend on their clocks; the highest one prevails in
//! the first election.
//!
//! The snapshot is durable before the log exists, and the first segment already names it. After a
//! crash, the directory therefore has either no log or the complete one.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{HardState, Index, Membership, Saved, Snapshot, SnapshotSource, Term, TermRuns};

use crate::backup::archive::Archive;
use crate::backup::successor::{TermClock, is_successor, successor_id};
use crate::backup::{Backup, BackupError, BackupWriter, open_verified};
use crate::disk::{Disk, DiskError};
use crate::error::SnapshotError;
use crate::format::checksum::Crc32c;
use crate::format::state::State;
use crate::options::{Identity, Options};
use crate::snapshots::format::{Header, Name};
use crate::snapshots::{SnapshotFile, Snapshots};
use crate::wal::Wal;
use crate::wal::create::EmptyDir;
use crate::wal::recovered::Recovered;

/// The backup to restore, and the time of the restore.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Restore<'a> {
    /// The backup.
    pub file: &'a Path,
    /// The time since 1970. A later restore begins with a higher term.
    pub now: Duration,
}

impl<'a> Restore<'a> {
    /// Returns the restore of `file` at `now`, the time since 1970.
    pub fn new(file: &'a Path, now: Duration) -> Self {
        Self { file, now }
    }

    /// Returns the first term of the group that is restored from this backup.
    ///
    /// # Errors
    /// [`BackupError::WrongClock`] or [`BackupError::NoTermLeft`].
    pub fn first_term(&self, backup: &Backup) -> Result<Term, BackupError> {
        let clock = TermClock::at(self.now).ok_or(BackupError::WrongClock { now: self.now })?;
        let term = clock.first_term(backup.snapshot.last.term);
        term.ok_or_else(|| BackupError::NoTermLeft { file: self.file.to_owned() })
    }

    fn open(&self, options: &Options) -> Result<SnapshotFile, BackupError> {
        if Archive::is_at(&*options.disk, self.file) {
            return Err(BackupError::OfAllGroups { file: self.file.to_owned() });
        }
        open_verified(&*options.disk, self.file)
    }
}

impl Wal {
    /// Creates the log of a founder of a new group, whose first state is a backup. Give all founders
    /// the same backup, the same `founders` and the same cluster id.
    ///
    /// The log gets a [successor](crate::is_successor) of the cluster id in `identity`, which
    /// depends on the backup and the founders. Its term follows from the time of the restore. If the
    /// call is interrupted and no log [exists](Self::exists), call it again.
    ///
    /// # Errors
    /// See [`BackupError`]. Nothing is changed unless the backup is intact.
    #[doc(alias("bootstrap", "disaster recovery"))]
    pub fn restore(
        dir: &Path,
        identity: Identity,
        founders: &Membership,
        restore: Restore<'_>,
        options: &Options,
    ) -> Result<(Self, Recovered), BackupError> {
        let source = restore.open(options)?;
        let backup = Backup::of(&source);
        restore_from(
            &backup,
            &source,
            restore.first_term(&backup)?,
            dir,
            identity,
            founders,
            options,
        )
    }
}

/// Restores a backup for a log that is stored elsewhere: writes the snapshot into `dir`, which it creates. Returns
/// the identity and the state with which that log must begin. They equal those of [`Wal::restore`].
///
/// Calls `prepare` after it has verified the backup, and before it creates `dir`.
///
/// # Errors
/// See [`BackupError`]. Nothing is changed unless the backup is intact.
pub fn restore_snapshot(
    dir: &Path,
    identity: Identity,
    founders: &Membership,
    restore: Restore<'_>,
    options: &Options,
    prepare: impl FnOnce() -> io::Result<()>,
) -> Result<(Identity, Saved), BackupError> {
    let source = restore.open(options)?;
    let backup = Backup::of(&source);
    let last = backup.snapshot.last;
    let saved = Saved {
        hard_state: HardState {
            term: restore.first_term(&backup)?,
            vote: None,
            commit: last.index,
        },
        log: TermRuns::starting_after(last),
        snapshot: last,
        ..Saved::first_start(founders.clone())
    };
    let cluster_id =
        successor_id(identity.cluster_id, fingerprint(&backup, founders, identity.cluster_id));
    prepare().map_err(|error| DiskError::new("prepare", dir, 0, error))?;
    options.disk.create_dir(dir).map_err(|error| DiskError::new("create", dir, 0, error))?;
    write_snapshot(&source, dir, cluster_id, Arc::new(founders.clone()), options)?;
    Ok((Identity { cluster_id, ..identity }, saved))
}

/// Returns true if the group of an open log certainly does not descend from the backup at `file`.
/// `given_id` is the cluster id in the settings, or zero. Reads only the ends of the file.
///
/// Only a founder's log identifies its backup. The log of a node that has joined later shows whether
/// the group was restored at all, and whether the backup is of this group or of a later one.
///
/// # Errors
/// The file cannot be read, or is no backup.
pub fn is_unrelated_backup(
    disk: &dyn Disk,
    file: &Path,
    log: &Recovered,
    snapshots: &Snapshots,
    given_id: u64,
) -> Result<bool, SnapshotError> {
    let source = SnapshotFile::open_on(disk, file)?;
    Ok(is_unrelated(&Backup::of(&source), log, snapshots, given_id))
}

fn is_unrelated(backup: &Backup, log: &Recovered, snapshots: &Snapshots, given_id: u64) -> bool {
    // A recovery changes the cluster id of the log, but not the first one.
    let first_id = snapshots.first_cluster_id();
    if !is_successor(first_id, first_id) {
        return true;
    }
    // The settings may have another id by now than at the restore.
    let has_given_id = is_successor(first_id, given_id)
        && ![first_id, log.identity.cluster_id].contains(&given_id);
    if has_given_id && !log.founders.members().is_empty() {
        return first_id != successor_id(given_id, fingerprint(backup, &log.founders, given_id));
    }
    // A restored group begins in a later term than its backup, and on other disks.
    let is_older = log.hard_state.term <= backup.snapshot.last.term;
    let in_backup = backup.snapshot.membership.members();
    let shares_a_disk =
        log.memberships.iter().flat_map(|(_, later)| later.members()).any(|member| {
            member.incarnation.is_some()
                && in_backup.iter().any(|saved| saved.incarnation == member.incarnation)
        });
    log.log.last_index() > Index::ZERO && (is_older || shares_a_disk)
}

/// Creates a log that begins in `term` with `source`, which is all or a part of `backup`.
pub(super) fn restore_from(
    backup: &Backup,
    source: &dyn SnapshotSource,
    term: Term,
    dir: &Path,
    identity: Identity,
    founders: &Membership,
    options: &Options,
) -> Result<(Wal, Recovered), BackupError> {
    let last = source.snapshot().last;
    let salt = fingerprint(backup, founders, identity.cluster_id);
    let cluster_id = successor_id(identity.cluster_id, salt);
    let empty = EmptyDir::lock(dir, Identity { cluster_id, ..identity }, options)?;
    // The snapshot of an interrupted restore of another backup could hide this one.
    Snapshots::new(Arc::clone(&options.disk), dir, cluster_id).quarantine_unusable()?;

    let membership = Arc::new(founders.clone());
    let mut state = State::initial(Arc::clone(&membership));
    state.log = TermRuns::starting_after(last);
    state.snapshot = last;
    state.hard_state = HardState { term, vote: None, commit: last.index };

    write_snapshot(source, dir, cluster_id, membership, options)?;
    Ok(empty.create_log(founders, state)?)
}

fn write_snapshot(
    source: &dyn SnapshotSource,
    dir: &Path,
    cluster_id: u64,
    membership: Arc<Membership>,
    options: &Options,
) -> Result<(), BackupError> {
    let last = source.snapshot().last;
    let snapshot = Snapshot { last, membership, membership_index: Index::ZERO };
    let header = Header { first_cluster_id: cluster_id, snapshot };
    let path = dir.join(Name::Complete(last).file());
    let temporary = dir.join(Name::Building(last).file());
    let mut writer = BackupWriter::begin(Arc::clone(&options.disk), &path, temporary, header)?;
    writer.copy(source)?;
    writer.finish_checked(source.len_bytes(), source.check())?;
    Ok(())
}

/// Returns a checksum of everything on which the founders must agree.
fn fingerprint(backup: &Backup, founders: &Membership, cluster_id: u64) -> u32 {
    let last = backup.snapshot.last;
    let mut check = Crc32c::new();
    let numbers = [cluster_id, last.index.0, last.term.0, backup.len_bytes, backup.check.into()];
    // Addresses are left out: the founders may know each other under different names.
    let ids = founders.members().iter().map(|member| member.id.get());
    for number in numbers.into_iter().chain(ids) {
        check.update(&number.to_le_bytes());
    }
    check.finish()
}
