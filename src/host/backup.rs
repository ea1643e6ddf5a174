//! One backup of all groups, at one point in time.
//!
//! 1. The leader of each group captures its state, if it has applied its whole log. It answers with the
//!    *mark* of that state: its term and its last index.
//! 2. The marks are collected until two collections in a row are complete and equal.
//! 3. Each leader confirms with a majority that it still leads in that term.
//! 4. The captured states are copied into the file.
//!
//! Take any moment between the two collections. Each of these leaders led then, and its log ended at
//! its mark. So the backup has every command that had returned by then, and none that was called later.
//!
//! During step 2, the hosts hold new commands back, so that busy groups stand still. The argument does
//! not depend on that: a host that fails to do so only causes another attempt.

mod capturing;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::join_all;
use kontiki_core::{GroupId, Index, NodeId, Snapshot, SnapshotSource};
use kontiki_driver::App;
use kontiki_platform::JoinSet;
use kontiki_storage::{ArchiveWriter, Backup, BackupError, BackupWriter, SnapshotFile};
use tokio::time::{Instant, sleep, timeout_at};

use super::question::{Question, Reply};
use super::shared::Shared;
use super::{Host, HostError};
use crate::engine::reads::Consistency;
pub(super) use capturing::{BackupStep, Backups, Mark, Piece, answer};

const ATTEMPTS: usize = 3;

/// The start of the names of backups that wait in the data directory to be sent to an operator.
pub(super) const OUTGOING: &str = "outgoing-backup-";

/// The best mark of each group, and its host.
type Marks = BTreeMap<GroupId, (Mark, NodeId)>;

impl<R: App> Host<R> {
    /// Writes one backup of the root and of all other groups, on whichever hosts they are.
    /// [`Builder::restore`](crate::Builder::restore) founds a new cluster from the file.
    ///
    /// The backup has every command that was acknowledged before this call. If it has a command, it also
    /// has all that had returned before that one was called, in any group.
    ///
    /// All commands wait while the leaders of busy groups capture their states, for at most half the call
    /// timeout in each of three attempts. Writing has no timeout. The file is durable when the call
    /// returns, and replaces an earlier one atomically. Its directory must exist.
    ///
    /// # Errors
    /// [`HostError::NoBackup`] names a group without a leader, or another cause.
    pub async fn backup(&self, path: impl AsRef<Path>) -> Result<Backup, HostError> {
        let saving = save(&self.shared, path.as_ref().to_owned());
        self.root.link().platform.scope(Box::pin(saving)).await
    }
}

impl Shared {
    /// Returns a backup in a file without a name.
    pub(crate) async fn backup_to_send(
        self: &Arc<Self>,
    ) -> Result<Arc<dyn SnapshotSource>, HostError> {
        let name = format!("{OUTGOING}{:016x}", kontiki_platform::random());
        let path = self.states.data_dir.join(name);
        save(self, path.clone()).await?;
        let disk = self.root().link().platform.log_options().disk;
        let opening = blocking(move || {
            let file = SnapshotFile::open_on(&*disk, &path);
            drop(disk.remove(&path)); // Ignore the error: the next start removes the file.
            file.map_err(|error| BackupError::Source(error.to_string()))
        });
        Ok(Arc::new(opening.await.map_err(HostError::NoBackup)?))
    }
}

async fn save(shared: &Arc<Shared>, path: PathBuf) -> Result<Backup, HostError> {
    shared.in_time(GroupId::ROOT, shared.wait_for_upgrade()).await?;
    let backup = Coordinator { shared, id: kontiki_platform::random() };
    let _attending = backup.keep_asking(BackupStep::Attend);
    let mut attempts = 1;
    loop {
        backup.wait_for_leaders().await.map_err(HostError::NoBackup)?;
        match backup.cut().await {
            Ok(marks) => return backup.write(marks, path).await.map_err(HostError::NoBackup),
            Err(reason) if attempts == ATTEMPTS => return Err(HostError::NoBackup(reason)),
            Err(reason) => tracing::info!(reason, "retrying a backup of all groups"),
        }
        attempts += 1;
        sleep(shared.election_timeout).await;
    }
}

struct Coordinator<'a> {
    shared: &'a Arc<Shared>,
    id: u64,
}

impl Coordinator<'_> {
    /// Keeps a call open on every host, until the result is dropped.
    fn keep_asking(&self, step: BackupStep) -> JoinSet<Infallible> {
        let id = self.id;
        let ask = |host| {
            let shared = Arc::clone(self.shared);
            async move {
                loop {
                    drop(shared.ask(host, Question::Backup(id, step)).await);
                    shared.pause().await;
                }
            }
        };
        self.shared.hosts().members().iter().map(|it| ask(it.id)).collect()
    }

    /// Lets idle groups capture their states, and holds no command back for a backup that cannot succeed.
    async fn wait_for_leaders(&self) -> Result<(), String> {
        let deadline = self.shared.root().link().deadline();
        loop {
            let is_last = Instant::now() >= deadline;
            match self.collect().await.iter().find(|(_, it)| it.0 < Mark::Busy) {
                Some((group, (mark, _))) if is_last => return Err(obstacle(*group, mark)),
                Some(_) => sleep(self.shared.election_timeout / 10).await,
                None => return Ok(()),
            }
        }
    }

    /// Performs steps 2 and 3.
    async fn cut(&self) -> Result<Marks, String> {
        let holding = self.keep_asking(BackupStep::Hold);
        let deadline = capturing::end_of_hold(self.shared);
        let mut reason = "the states were not captured in time; raise the call timeout".to_owned();
        let mut marks = Marks::new();
        loop {
            let new = timeout_at(deadline, self.collect()).await.ok();
            let new = new.filter(|_| Instant::now() < deadline).ok_or(reason)?;
            let Some((group, mark)) = first_unsteady(&new, &marks) else {
                marks = new;
                break;
            };
            reason = obstacle(group, mark);
            marks = new;
            sleep(self.shared.election_timeout / 500).await;
        }
        drop(holding);
        match first_unsteady(&marks, &self.ask_all(BackupStep::Confirm).await) {
            Some((group, _)) => Err(format!("the leader of group {group} has changed; retry")),
            None => Ok(marks),
        }
    }

    /// Returns a mark for each group that has a replica, or that the captured root has registered.
    async fn collect(&self) -> Marks {
        let shared = self.shared;
        let mut marks = self.ask_all(BackupStep::Capture).await;
        let unknown = (Mark::Leaderless, shared.id);
        if let (Mark::Captured { index, .. }, _) =
            *marks.entry(GroupId::ROOT).or_insert(unknown.clone())
        {
            let root = shared.root().link();
            let applied =
                timeout_at(root.deadline(), root.read(Consistency::Stale { at_least: index }));
            if !matches!(applied.await, Ok(Ok(_))) {
                marks.insert(GroupId::ROOT, unknown.clone());
            }
        }
        let registered: Vec<_> =
            shared.registry().look(|it| it.created_after(shared.cluster, 0).collect()).await;
        for group in registered {
            marks.entry(GroupId(group)).or_insert(unknown.clone());
        }
        marks
    }

    async fn ask_all(&self, step: BackupStep) -> Marks {
        let ask = |host| async move {
            (host, self.shared.ask(host, Question::Backup(self.id, step)).await)
        };
        let mut best = Marks::new();
        for (host, reply) in join_all(self.shared.reachable_hosts().into_iter().map(ask)).await {
            let Ok(Reply::Marks(marks)) = reply else { continue };
            for (group, mark) in marks {
                if best.get(&group).is_none_or(|(known, _)| *known < mark) {
                    best.insert(group, (mark, host));
                }
            }
        }
        best
    }

    async fn write(&self, marks: Marks, path: PathBuf) -> Result<Backup, String> {
        let last = marks[&GroupId::ROOT].0.position().expect("all are captured");
        let root =
            Snapshot { last, membership: self.shared.hosts(), membership_index: Index::ZERO };
        let cluster = self.shared.cluster;
        let disk = self.shared.root().link().platform.log_options().disk;
        let create =
            move || ArchiveWriter::new(BackupWriter::create_on(disk, &path, &root)?, cluster);
        let mut writer = blocking(create).await?;
        for (group, (mark, host)) in marks {
            let last = mark.position().expect("all are captured");
            let mut offset = 0;
            let (founding, members) = loop {
                let piece = self.read(host, BackupStep::Read { group, last, offset }).await;
                let Piece { bytes, end } = piece.map_err(|reason| {
                    format!("cannot read group {group} on host {}: {reason}; retry", host.get())
                })?;
                offset += bytes.len() as u64;
                writer = blocking(move || writer.write(&bytes).map(|()| writer)).await?;
                if let Some(end) = end {
                    break end;
                }
            };
            writer.end_group(group, last, &founding, &members);
        }
        blocking(move || writer.finish()).await
    }

    async fn read(&self, host: NodeId, step: BackupStep) -> Result<Piece, String> {
        match self.shared.ask(host, Question::Backup(self.id, step)).await? {
            Reply::Piece(piece) => Ok(piece),
            Reply::Refused(reason) => Err(reason),
            _ => Err("the host has left the backup".to_owned()),
        }
    }
}

/// Returns a group that is not captured, or has another mark among the `others`.
fn first_unsteady<'a>(marks: &'a Marks, others: &Marks) -> Option<(GroupId, &'a Mark)> {
    let found =
        marks.iter().find(|(group, it)| it.0.position().is_none() || others.get(group) != Some(it));
    found.map(|(group, (mark, _))| (*group, mark))
}

fn obstacle(group: GroupId, mark: &Mark) -> String {
    match mark {
        Mark::Leaderless => format!(
            "group {group} has no leader; start its hosts, finish its creation, or remove it if \
             it is lost"
        ),
        Mark::Failed(reason) => format!("group {group} cannot be captured: {reason}"),
        Mark::Busy | Mark::Captured { .. } => format!(
            "group {group} does not stand still; check that this host reaches all others, and retry"
        ),
    }
}

async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, String> {
    let done = kontiki_platform::spawn_blocking(job).await.map_err(|error| error.to_string())?;
    done.map_err(|error| error.to_string())
}
