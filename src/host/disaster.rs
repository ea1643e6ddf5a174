//! Creates a group from a backup, and writes a backup from a replica whose group has no majority.
//!
//! A restored group begins on one host, with the backup as its snapshot. Its other replicas begin
//! without a configuration, like new members, so none of them can lead without that state.

use std::error::Error;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{
    Founding, GroupId, Index, LogPosition, LogReader, Membership, ReplicaId, Saved, Snapshot,
    SnapshotSource, SnapshotStore, TermRuns,
};
use kontiki_driver::protocol::{Phase, Replica, Use};
use kontiki_driver::{
    App, Applier, Batch, Runner, StateMachine, Task, TaskError, TaskOutput, preview,
};
use kontiki_platform::Platform;
use kontiki_storage::{
    Archive, Backup, BackupError, BackupWriter, GroupReader, Restore, SnapshotFile, copy_snapshot,
};

use super::creating::{self, ChosenBy, Presence, Reserved, check, presence};
use super::factory::Trial;
use super::{Host, HostError, founding};
use crate::engine::reads::Consistency;
use crate::error::ReadError;
use crate::status::Status;

const CHUNK_BYTES: usize = 256 << 10;
const CHANGED: &str = "its log has changed during the call, which can be repeated";

type Failure = Box<dyn Error + Send + Sync>;

/// Disasters of one group.
impl<R: App> Host<R> {
    /// Creates a group like [`create`](Self::create), from a [backup](crate::machine::Handle::backup)
    /// of a group or a node with the same `App`. Call it on one of the `hosts`, with an unused id.
    ///
    /// The group has the state and the active version of the backup. Its indexes continue, and its
    /// fencing tokens are above those of the old group. The call returns once a majority of the
    /// hosts has the state. Reading the file has no timeout.
    ///
    /// # Errors
    /// [`HostError::Backup`] if the file is not an intact backup, and [`HostError::UnfitBackup`] if
    /// the `App` of this `kind` cannot read it; both change nothing. Also those of `create`. After
    /// [`HostError::TimedOut`], repeat the call on this host.
    pub async fn restore(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
        kind: &str,
        backup: impl AsRef<Path>,
    ) -> Result<(), HostError> {
        let (shared, path) = (&self.shared, backup.as_ref().to_owned());
        let founding = founding(group, hosts, kind)?;
        if !founding.founders().contains(&shared.id) {
            return Err(HostError::NotAmongHosts { group, host: shared.id.get() });
        }
        let (file, term) = self
            .blocking(group, move || {
                let now = Platform::current().unix_time();
                let disk = Platform::current().log_options().disk;
                if Archive::is_at(&*disk, &path) {
                    return Err(BackupError::OfAllGroups { file: path }.into());
                }
                let term =
                    Restore::new(&path, now).first_term(&Backup::verify_on(&*disk, &path)?)?;
                Ok((Arc::new(SnapshotFile::open_on(&*disk, &path)?), term))
            })
            .await?;
        self.try_backup(group, kind, &file).await?;
        let founding = founding.with_backup(checksum(&file));
        let reserved = self
            .shared
            .in_time(group, creating::reserve(shared, group, &founding, ChosenBy::Application))
            .await?;
        if let (Reserved::Exists, _) = reserved {
            return Ok(());
        }
        if let Presence::Absent { .. } =
            self.shared.in_time(group, creating::find(shared, group)).await?
        {
            let store = shared.files.snapshots(ReplicaId { group, member: shared.id });
            let snapshot = first_snapshot(group, &founding, &file);
            let (copied, created) = (snapshot.clone(), founding.clone());
            self.blocking(group, move || copy_snapshot(&*file, &*store, &copied)).await?;
            let restore = shared.change(move |host| {
                presence(&created, host.restore(group, &created, snapshot, term))
            });
            check(group, &founding, shared.id, &self.shared.in_time(group, restore).await?)?;
        }
        // A leader confirms a read only after it has committed an entry behind the snapshot.
        let replica = self.shared.in_time(group, shared.started(group)).await?;
        let confirmed = async {
            loop {
                match replica.link.read(Consistency::Linearizable).await {
                    Ok(_) => return Ok(()),
                    Err(ReadError::Stopped) => return Err(HostError::Stopped),
                    Err(ReadError::ReplicaDown(down)) if !down.awaits_repair => {
                        return Err(HostError::of_stopped(&replica.link).await);
                    }
                    Err(_) => shared.pause().await,
                }
            }
        };
        self.shared.in_time(group, confirmed).await
    }

    /// Fails unless the `App` that the application chooses for this group reads the backup.
    async fn try_backup(
        &self,
        group: GroupId,
        kind: &str,
        file: &Arc<SnapshotFile>,
    ) -> Result<(), HostError> {
        let factory = self.shared.call(|groups| Arc::clone(&groups.factory));
        let factory = self.shared.in_time(group, factory).await?;
        let state = StateReader { file: Arc::clone(file), offset: 0 };
        let state = Box::new(BufReader::with_capacity(CHUNK_BYTES, state));
        let trial = Trial { group, kind: kind.into(), state };
        let verdict = self.blocking(group, move || Ok(trial.call(&*factory)?)).await?;
        verdict.map_err(|error| HostError::UnfitBackup { group, reason: error.to_string() })
    }

    /// Writes a backup from this host's replica alone, for a group whose majority is lost for good.
    /// [Restore](Self::restore) it as a new group, and [remove](Self::remove) the old one.
    ///
    /// **Commands that this replica lacks are missing**, even acknowledged ones, and uncommitted
    /// commands in its log are included. They are executed on `app`, a first state as for
    /// [`Group::start`](super::Group::start). The replica is not changed. The call has no timeout.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open), [`HostError::Unsalvageable`], and [`HostError::Backup`] if
    /// the file cannot be written.
    pub async fn salvage<A: App>(
        &self,
        group: GroupId,
        app: A,
        path: impl AsRef<Path>,
    ) -> Result<Backup, HostError> {
        let status = self.open::<A>(group).await?.status();
        let replica = ReplicaId { group, member: status.id };
        let (files, path) = (self.shared.files.clone(), path.as_ref().to_owned());
        let (host, membership) = (self.id().get(), Arc::clone(&status.members.membership));
        let database = Arc::clone(&self.shared.states.database);
        let replayed = self.blocking(group, move || {
            let machine = Runner::new(app)?;
            machine.view().load(&database, replica, Use::Copy)?;
            Ok(replay(machine, &status, files.reader(replica), files.snapshots(replica)))
        });
        let (last, state) = replayed.await?.map_err(|error| HostError::Unsalvageable {
            group,
            host,
            reason: error.to_string(),
        })?;
        let snapshot = Snapshot { last, membership, membership_index: Index::ZERO };
        self.blocking(group, move || save(&snapshot, state, path)).await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        group: GroupId,
        job: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, HostError> {
        let done = self.root.link().platform.spawn_blocking(job).await;
        let done = done.unwrap_or_else(|error| Err(error.into()));
        done.map_err(|error| HostError::Backup { group, reason: error.to_string() })
    }
}

/// Reads the state in a backup.
struct StateReader {
    file: Arc<SnapshotFile>,
    offset: u64,
}

impl Read for StateReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(self.offset, into).map_err(io::Error::other)?;
        self.offset += count as u64;
        Ok(count)
    }
}

/// Returns the number that tells the groups of different backups apart.
fn checksum(file: &SnapshotFile) -> u32 {
    let LogPosition { term, index } = file.snapshot().last;
    file.check() ^ index.0 as u32 ^ (term.0 as u32).rotate_left(16)
}

fn first_snapshot(group: GroupId, founding: &Founding, file: &SnapshotFile) -> Snapshot {
    let membership = Arc::new(founding.membership(group));
    Snapshot { last: file.snapshot().last, membership, membership_index: Index::ZERO }
}

/// Executes all of a replica's log. Returns its last entry, and the encoded state after it.
fn replay<A: App>(
    mut machine: Runner<A>,
    status: &Status,
    reader: GroupReader,
    snapshots: Arc<dyn SnapshotStore>,
) -> Result<(LogPosition, Box<dyn Read + Send>), Failure> {
    let position = |index| -> Result<LogPosition, Failure> {
        let mut entries = Vec::new();
        reader.read(index, index, 0, &mut entries)?;
        Ok(entries.first().ok_or(CHANGED)?.position())
    };
    let file = snapshots.newest()?.map_or(LogPosition::ZERO, |it| it.snapshot().last);
    // Saved tables serve like a snapshot that is installed already.
    let snapshot = match machine.applied() {
        index if index <= file.index => file,
        index if status.base < index && index <= status.durable => position(index)?,
        // The entry is gone. A backup needs only a term that is not below its term.
        index => LogPosition { term: status.leadership.term, index },
    };
    // A snapshot that was received, but not installed, may contradict the log.
    let continues = snapshot.index < status.durable
        && (snapshot.index <= status.base || position(snapshot.index)? == snapshot);
    let last = if continues { position(status.durable)? } else { snapshot };

    let (view, log) = (machine.view(), TermRuns::starting_after(last));
    preview(
        &mut machine,
        &reader,
        &Saved { snapshot, log, ..Saved::first_start(Membership::unknown()) },
    );
    let applier = Applier::new(machine, reader.clone(), snapshots);
    let perform = |task: Task<()>| {
        applier.perform(task).map_err(|(TaskError::Storage(it) | TaskError::Machine(it))| it)
    };
    perform(Task::Install(snapshot))?;
    let first = snapshot.index.next();
    perform(Task::Apply(Batch { first, last: last.index, entries: None, waiters: Vec::new() }))?;
    if view.look(Replica::phase) == Phase::New {
        return Err("the replica has no state".into());
    }
    let TaskOutput::Captured(captured) = perform(Task::Capture)? else {
        unreachable!("a capture returns the state");
    };
    match captured? {
        captured if captured.index == last.index => Ok((last, captured.state)),
        _ => Err(CHANGED.into()),
    }
}

fn save(snapshot: &Snapshot, state: impl Read, path: PathBuf) -> Result<Backup, Failure> {
    let disk = Platform::current().log_options().disk;
    write_backup(state, BackupWriter::create_on(disk, &path, snapshot)?)
}

pub(crate) fn write_backup(
    mut state: impl Read,
    mut writer: BackupWriter,
) -> Result<Backup, Failure> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match state.read(&mut chunk)? {
            0 => return Ok(writer.finish()?),
            count => writer.write(&chunk[..count])?,
        }
    }
}
