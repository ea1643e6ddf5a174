//! A consistent snapshot of all groups at one point in time, by double collect. This file is the
//! coordinator; `capturing.rs` is the participant on each host.
//!
//! 1. The leader of each group captures its state, if it has applied its whole log. It replies with
//!    the *mark* of that state: its term and its last index.
//! 2. The coordinator collects the marks until two consecutive collections are complete and equal.
//! 3. Each leader confirms with a majority that it still leads in that term.
//! 4. The coordinator copies the captured states into the file.
//!
//! Take any moment between the two collections. Each of these leaders led then, and its log ended at
//! its mark. So the backup has every command that had returned by then, and none that was called later.
//!
//! During step 2, the hosts pause new commands, so that the marks of busy groups stop changing.
//! Safety does not depend on that: a host that fails to pause only causes another attempt.

mod capturing;
pub(super) mod single;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::join_all;
use kontiki_core::{GroupId, Index, LogPosition, NodeId, Snapshot, SnapshotSource};
use kontiki_platform::JoinSet;
use kontiki_storage::internal::ArchiveWriter;
use kontiki_storage::{Backup, BackupError, BackupWriter, SnapshotFile};
use tokio::task::JoinError;
use tokio::time::{Instant, sleep, timeout_at};

use super::cluster::Cluster;
use super::error::HostError;
use super::files::OUTGOING;
use super::messages::{BackupStep, Mark, Piece, Reply, Rpc};
use crate::engine::reads::Consistency;
pub(super) use capturing::{Backups, answer};

const ATTEMPTS: usize = 3;

/// The best mark of each group, and its host.
type Marks = BTreeMap<GroupId, (Mark, NodeId)>;

/// The reason why no backup was written.
#[derive(Debug, thiserror::Error)]
enum BackupFailure {
    #[error(
        "group {0} has no leader; start its hosts, finish its creation, or remove it if it is lost"
    )]
    NoLeader(GroupId),
    #[error("group {group} cannot be captured on host {host:#}: {reason}")]
    NotCaptured { group: GroupId, host: NodeId, reason: String },
    #[error(
        "group {0} kept changing while the backup was taken; check that this host reaches all \
         others, and retry"
    )]
    Busy(GroupId),
    #[error("the states were not captured in time; raise the call timeout")]
    Late,
    #[error("the leader of group {0} has changed; retry")]
    LeaderChanged(GroupId),
    #[error("cannot read group {group} on host {host:#}: {reason}; retry")]
    NotRead { group: GroupId, host: NodeId, reason: String },
    #[error(transparent)]
    File(#[from] BackupError),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

impl From<BackupFailure> for HostError {
    fn from(failure: BackupFailure) -> Self {
        Self::NoBackup(failure.to_string())
    }
}

/// Writes a backup to an unlinked temporary file in `dir`, and returns it for sending to an
/// operator.
pub(super) async fn to_send(
    cluster: &Arc<Cluster>,
    dir: &Path,
) -> Result<Arc<dyn SnapshotSource>, HostError> {
    let path = dir.join(format!("{OUTGOING}{:016x}", kontiki_platform::random()));
    save(cluster, path.clone()).await?;
    let disk = cluster.root().link().platform.log_options().disk;
    let opening = blocking(move || {
        let file = SnapshotFile::open_on(&*disk, &path);
        drop(disk.remove(&path)); // Ignore the error: the next start removes the file.
        file.map_err(|error| BackupError::Source(error.to_string()))
    });
    Ok(Arc::new(opening.await?))
}

pub(super) async fn save(cluster: &Arc<Cluster>, path: PathBuf) -> Result<Backup, HostError> {
    cluster.in_time(GroupId::ROOT, cluster.catch_up()).await?;
    let backup = Coordinator { cluster, id: kontiki_platform::random() };
    let _attending = backup.keep_asking(BackupStep::Attend);
    let mut attempts = 1;
    loop {
        backup.wait_for_leaders().await?;
        match backup.cut().await {
            Ok(marks) => return Ok(backup.write(marks, path).await?),
            Err(reason) if attempts == ATTEMPTS => return Err(reason.into()),
            Err(reason) => tracing::info!(%reason, "retrying a backup of all groups"),
        }
        attempts += 1;
        sleep(cluster.election_timeout).await;
    }
}

struct Coordinator<'a> {
    cluster: &'a Arc<Cluster>,
    id: u64,
}

impl Coordinator<'_> {
    /// Keeps an RPC pending on every host, until the returned tasks are dropped.
    fn keep_asking(&self, step: BackupStep) -> JoinSet<Infallible> {
        let id = self.id;
        let ask = |host| {
            let cluster = Arc::clone(self.cluster);
            async move {
                loop {
                    drop(cluster.ask(host, Rpc::Backup(id, step)).await);
                    cluster.pause().await;
                }
            }
        };
        self.cluster.hosts().members().iter().map(|it| ask(it.id)).collect()
    }

    /// Waits until every group has a leader, so that no command is paused for a backup that cannot
    /// succeed. Idle groups capture their states meanwhile.
    async fn wait_for_leaders(&self) -> Result<(), BackupFailure> {
        let deadline = self.cluster.root().link().deadline();
        loop {
            let is_last = Instant::now() >= deadline;
            match self.collect().await.iter().find(|(_, it)| it.0 < Mark::Busy) {
                Some((group, best)) if is_last => return Err(failure_of(*group, best)),
                Some(_) => sleep(self.cluster.election_timeout / 10).await,
                None => return Ok(()),
            }
        }
    }

    /// Finds a consistent cut: steps 2 and 3 above.
    async fn cut(&self) -> Result<Marks, BackupFailure> {
        let holding = self.keep_asking(BackupStep::Hold);
        let deadline = capturing::end_of_hold(self.cluster);
        let mut reason = BackupFailure::Late;
        let mut marks = Marks::new();
        loop {
            let new = timeout_at(deadline, self.collect()).await.ok();
            let new = new.filter(|_| Instant::now() < deadline).ok_or(reason)?;
            let Some((group, mark)) = first_unsteady(&new, &marks) else {
                marks = new;
                break;
            };
            reason = failure_of(group, mark);
            marks = new;
            sleep(self.cluster.election_timeout / 500).await;
        }
        drop(holding);
        match first_unsteady(&marks, &self.ask_all(BackupStep::Confirm).await) {
            Some((group, _)) => Err(BackupFailure::LeaderChanged(group)),
            None => Ok(marks),
        }
    }

    /// Returns a mark for each group that has a replica, or that the captured root has registered.
    async fn collect(&self) -> Marks {
        let cluster = self.cluster;
        let mut marks = self.ask_all(BackupStep::Capture).await;
        let unknown = (Mark::NoLeader, cluster.this_host);
        if let (Mark::Captured { index, .. }, _) =
            *marks.entry(GroupId::ROOT).or_insert(unknown.clone())
        {
            let root = cluster.root().link();
            let applied =
                timeout_at(root.deadline(), root.read(Consistency::Stale { at_least: index }));
            if !matches!(applied.await, Ok(Ok(_))) {
                marks.insert(GroupId::ROOT, unknown.clone());
            }
        }
        let registered: Vec<_> =
            cluster.registry().look(|it| it.created_after(cluster.id, 0).collect()).await;
        for group in registered {
            marks.entry(GroupId(group)).or_insert(unknown.clone());
        }
        marks
    }

    async fn ask_all(&self, step: BackupStep) -> Marks {
        let ask =
            |host| async move { (host, self.cluster.ask(host, Rpc::Backup(self.id, step)).await) };
        let mut best = Marks::new();
        for (host, reply) in join_all(self.cluster.reachable_hosts().into_iter().map(ask)).await {
            let Ok(Reply::Marks(marks)) = reply else { continue };
            for (group, mark) in marks {
                if best.get(&group).is_none_or(|(known, _)| *known < mark) {
                    best.insert(group, (mark, host));
                }
            }
        }
        best
    }

    async fn write(&self, marks: Marks, path: PathBuf) -> Result<Backup, BackupFailure> {
        let last = marks[&GroupId::ROOT].0.position().expect("all are captured");
        let root =
            Snapshot { last, membership: self.cluster.hosts(), membership_index: Index::ZERO };
        let id = self.cluster.id;
        let disk = self.cluster.root().link().platform.log_options().disk;
        let create = move || ArchiveWriter::new(BackupWriter::create_on(disk, &path, &root)?, id);
        let mut writer = blocking(create).await?;
        for (group, (mark, host)) in marks {
            let last = mark.position().expect("all are captured");
            let mut offset = 0;
            let (founding, members) = loop {
                let Piece { bytes, end } = self.read(host, group, last, offset).await?;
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

    async fn read(
        &self,
        host: NodeId,
        group: GroupId,
        last: LogPosition,
        offset: u64,
    ) -> Result<Piece, BackupFailure> {
        let rpc = Rpc::Backup(self.id, BackupStep::Read { group, last, offset });
        let reason = match self.cluster.ask(host, rpc).await {
            Ok(Reply::Piece(piece)) => return Ok(piece),
            Ok(Reply::Refused(reason)) => reason,
            Ok(_) => "the host has left the backup".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(BackupFailure::NotRead { group, host, reason })
    }
}

/// Returns a group that is not captured, or has another mark among the `others`.
fn first_unsteady<'a>(marks: &'a Marks, others: &Marks) -> Option<(GroupId, &'a (Mark, NodeId))> {
    let found =
        marks.iter().find(|(group, it)| it.0.position().is_none() || others.get(group) != Some(it));
    found.map(|(group, best)| (*group, best))
}

fn failure_of(group: GroupId, (mark, host): &(Mark, NodeId)) -> BackupFailure {
    match mark {
        Mark::NoLeader => BackupFailure::NoLeader(group),
        Mark::Failed(reason) => {
            BackupFailure::NotCaptured { group, host: *host, reason: reason.clone() }
        }
        Mark::Busy | Mark::Captured { .. } => BackupFailure::Busy(group),
    }
}

async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupFailure> {
    Ok(kontiki_platform::spawn_blocking(job).await??)
}
