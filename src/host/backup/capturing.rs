//! The participant in a backup of all groups: each host captures a snapshot of the groups that it
//! leads, and pauses new commands (a *hold*).
//!
//! The captured states and the hold each last as long as an RPC of the coordinator is pending. If
//! the coordinator fails, they end with its connection. A hold also ends after half the call
//! timeout.
//!
//! A leader captures its state only if it has applied its whole log. The *mark* of that state is
//! the leader's term and last index. The leader later confirms the mark with a majority
//! (ReadIndex), in the same term.

use std::collections::BTreeMap;
use std::future::pending;
use std::io::Read;
use std::sync::{Arc, Weak};

use futures_util::future::join_all;
use kontiki_core::{GroupId, LogPosition};
use kontiki_driver::ReadKind;
use kontiki_driver::threshold::Threshold;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::host::cluster::Cluster;
use crate::host::error::{HostError, without_advice};
use crate::host::messages::{BackupStep, Mark, Piece, Refusal, Reply};
use crate::host::replicas::LocalHost;
use crate::status::Status;

/// The most backups in which a host takes part at a time.
const BACKUPS_MAX: usize = 4;

/// The most groups that are captured or confirmed at a time.
const GROUPS_MAX: Threshold = Threshold { usual: 128, shrunk: 2 };

const PIECE_BYTES: Threshold = Threshold { usual: 1 << 20, shrunk: 4 << 10 };

/// The backups in which a host takes part.
#[derive(Default)]
pub(in crate::host) struct Backups {
    attended: Mutex<BTreeMap<u64, Weak<Captures>>>,
    /// Each hold has a clone, so the reference count shows whether one is active.
    holds: Arc<()>,
}

type Captures = Mutex<BTreeMap<GroupId, Capture>>;

struct Capture {
    mark: Mark,
    founding: Vec<u8>,
    members: Vec<u8>,
    state: Box<dyn Read + Send>,
    offset: u64,
}

impl Backups {
    pub(in crate::host) fn is_running(&self) -> bool {
        self.count() > 0
    }

    pub(in crate::host) fn is_holding(&self) -> bool {
        Arc::strong_count(&self.holds) > 1
    }

    fn count(&self) -> usize {
        self.attended.lock().values().filter(|it| it.strong_count() > 0).count()
    }

    fn attend(&self, id: u64) -> Option<Arc<Captures>> {
        let mut attended = self.attended.lock();
        attended.retain(|other, it| *other != id && it.strong_count() > 0);
        let captures = (attended.len() < BACKUPS_MAX).then(Arc::default)?;
        attended.insert(id, Arc::downgrade(&captures));
        Some(captures)
    }
}

pub(in crate::host) async fn answer(
    local: &LocalHost,
    backups: &Backups,
    id: u64,
    step: BackupStep,
) -> Result<Reply, Refusal> {
    let captures = backups.attended.lock().get(&id).and_then(Weak::upgrade);
    let mut marks = Vec::new();
    match (step, captures) {
        (BackupStep::Attend, _) => {
            if let Some(_captures) = backups.attend(id) {
                pending::<()>().await;
            }
        }
        (BackupStep::Hold, _) => hold(local, backups).await,
        (BackupStep::Read { group, last, offset }, Some(captures)) => {
            let reading = local
                .cluster
                .root()
                .link()
                .blocking
                .run(move || read(&captures, group, last, offset));
            return reading.await.map_err(|error| Refusal::Failed(error.into()))?.map(Reply::Piece);
        }
        (_, None) => {
            let host = local.cluster.this_host.display();
            let reason = match backups.count() {
                BACKUPS_MAX => {
                    format!("host {host} is in {BACKUPS_MAX} other backups; retry later")
                }
                _ => format!("host {host} has not joined this backup; retry"),
            };
            marks.extend(
                groups(local).await?.into_iter().map(|it| (it, Mark::Failed(reason.clone()))),
            );
        }
        (BackupStep::Capture | BackupStep::Confirm, Some(captures)) => {
            let captures = &captures;
            let mark = |group| async move {
                let mark = match step {
                    BackupStep::Capture => capture(local, captures, group).await,
                    _ => confirm(local, captures, group).await,
                };
                (group, mark.unwrap_or(Mark::NoLeader))
            };
            for some in groups(local).await?.chunks(GROUPS_MAX.get()) {
                marks.extend(join_all(some.iter().copied().map(mark)).await);
            }
        }
    }
    Ok(Reply::Marks(marks))
}

pub(super) fn end_of_hold(cluster: &Cluster) -> Instant {
    let now = Instant::now();
    now + (cluster.root().link().deadline() - now) / 2
}

async fn groups(local: &LocalHost) -> Result<Vec<GroupId>, HostError> {
    let groups = local
        .call(|it| it.host.replicas().map(|(id, _)| id.group).chain([GroupId::ROOT]).collect());
    let mut groups: Vec<_> = groups.await?;
    groups.retain(|group| !local.table.is_remnant(*group));
    Ok(groups)
}

/// Pauses new commands. It requests more permits than the budgets of pending commands have, so
/// later commands queue behind that request.
async fn hold(local: &LocalHost, backups: &Backups) {
    let _hold = Arc::clone(&backups.holds);
    let Ok(of_groups) = local.call(|it| Arc::clone(&it.facilities.budget)).await else { return };
    let all = u32::try_from(Semaphore::MAX_PERMITS).unwrap_or(u32::MAX);
    let waits = [&of_groups, &local.cluster.root().link().budget].map(|it| it.acquire_many(all));
    drop(timeout_at(end_of_hold(&local.cluster), join_all(waits)).await);
}

/// Returns `None` unless this host leads the group.
async fn capture(local: &LocalHost, captures: &Captures, group: GroupId) -> Option<Mark> {
    let link = local.link_of(group).filter(|it| it.down().is_none())?;
    let Status { leadership, last, applied, .. } = *link.status.lock();
    if !leadership.is_leader() {
        return None;
    }
    let mark = Mark::Captured { term: leadership.term, index: last };
    if captures.lock().get(&group).is_some_and(|it| it.mark == mark) {
        return Some(mark);
    }
    if applied < last {
        return Some(Mark::Busy);
    }
    let founding = match group {
        GroupId::ROOT => Vec::new(),
        _ => local.table.running(group)?.founding.encode(),
    };
    let members = link.members.borrow().membership.encode();
    Some(match link.blocking.clone().run(move || (link.capture)()).await.ok()? {
        Ok(it) if it.index == last => {
            let capture =
                Capture { mark: mark.clone(), founding, members, state: it.state, offset: 0 };
            captures.lock().insert(group, capture);
            mark
        }
        Ok(_) => Mark::Busy,
        // Only the leader's state counts, so no other host would succeed with the backup.
        Err(reason) => Mark::Failed(format!(
            "{}; that host leads the group, so repair it, or let another replica lead with \
             Host::prefer_leader, and retry",
            without_advice(&reason)
        )),
    })
}

async fn confirm(local: &LocalHost, captures: &Captures, group: GroupId) -> Option<Mark> {
    let mark = captures.lock().get(&group)?.mark.clone();
    let term = mark.position()?.term;
    let link = local.link_of(group)?;
    let mut leadership = link.leadership();
    tokio::select! {
        biased;
        _ = leadership.wait_for(|now| !now.is_leader() || now.term != term) => return None,
        confirmed = link.read_until(ReadKind::Confirmed, link.deadline()) => confirmed.ok()?,
    };
    (leadership.current().term == term).then_some(mark)
}

fn read(
    captures: &Captures,
    group: GroupId,
    last: LogPosition,
    offset: u64,
) -> Result<Piece, Refusal> {
    let capture = captures.lock().remove(&group);
    let capture = capture.filter(|it| it.mark.position() == Some(last) && it.offset == offset);
    let mut capture = capture.ok_or(Refusal::NotCaptured)?;
    let mut bytes = Vec::new();
    let mut piece = capture.state.by_ref().take(PIECE_BYTES.get() as u64);
    piece.read_to_end(&mut bytes).map_err(|error| Refusal::Failed(error.into()))?;
    if bytes.len() < PIECE_BYTES.get() {
        return Ok(Piece { bytes: bytes.into(), end: Some((capture.founding, capture.members)) });
    }
    capture.offset += bytes.len() as u64;
    captures.lock().insert(group, capture);
    Ok(Piece { bytes: bytes.into(), end: None })
}
