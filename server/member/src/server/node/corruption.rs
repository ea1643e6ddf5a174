//! Compares the data of all members, and takes a member with other data out of service.
//!
//! ```text
//!   any member    HashCheck ───▶ log ─▶ each member hashes its state as of this entry
//!   each member   HashReport ──▶ log ─▶ each member compares its own hash with the others
//! ```
//! All members hash exactly the same state, however far they are behind, and a check needs no
//! connections besides those of Raft. The leader proposes checks periodically, and a member proposes
//! one after each start with an existing store.
//!
//! | a majority of the voters has | the member |
//! |---|---|
//! | the same hash | serves |
//! | another hash | becomes *suspect*, and [rebuilds](super::rebuild) its store |
//! | no common hash, and a voter differs | waits for further reports, and then becomes suspect |
//!
//! Invariant: a suspect member refuses clients until a majority has confirmed its hash. The file
//! `store.suspect` keeps that state across restarts.

mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kontiki::NodeId;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::backend::Backend;
use super::data_dir::{store_dir, suspect_marker};
use crate::proto::kontiki::command::Action;
use crate::proto::kontiki::{HashCheck, HashReport};
use crate::store::{self, Answer, At, Caller, Response, StateView, StoreError};
use verdict::Verdict;

/// The messages of refusals, of the status and of health checks.
const REBUILDING: &str = "this member is rebuilding its store; use another one";
const SUSPECT: &str = "the data of this member has differed from that of another member, and no \
    majority has confirmed it since; start all voters, or stop the member with the wrong data, move \
    its directory `store` away, and start it again";

/// The number of checks whose reports are kept.
const CHECKS_MAX: usize = 8;
/// The least time to wait for the reports of other members after this one has its hash.
const REPORTS_WAIT_MIN: Duration = Duration::from_secs(10);
/// The factor by which another member may hash more slowly than this one.
const SLOWNESS_MAX: u32 = 4;
/// The time between the checks of a suspect member.
const SUSPECT_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The condition of the store at the start of a node.
#[derive(Clone, Copy)]
pub(crate) struct Condition {
    /// The node has never had any data.
    pub(crate) is_new: bool,
    pub(crate) is_rebuilding: bool,
    pub(crate) is_suspect: bool,
}

/// The reason why a member has become suspect. It must close the streams of its clients.
pub(crate) enum Finding {
    /// A majority has other data.
    Outvoted,
    /// A majority has other data, although the store was just rebuilt for that reason.
    OutvotedAgain,
    /// Another voter has other data, and no majority decides.
    Disputed,
}

/// The known state of this node's data, and the checks that it has applied.
pub(crate) struct Checks {
    /// The newest state that this node has to hash.
    due: watch::Sender<Option<StateView>>,
    /// The latest checks, by their index.
    latest: watch::Sender<BTreeMap<u64, Check>>,
    /// True once a check of this run has ended without finding a difference.
    is_compared: watch::Sender<bool>,
    at_start: Condition,
    is_rebuilding: AtomicBool,
    is_suspect: AtomicBool,
}

#[derive(Default)]
struct Check {
    /// The reports in the log, by member.
    reports: BTreeMap<u64, HashReport>,
    /// The report of this run, and the time until which it waits for the others.
    own: Option<(HashReport, Instant)>,
}

impl Checks {
    pub(crate) fn new(at_start: Condition) -> Self {
        Self {
            due: watch::Sender::default(),
            latest: watch::Sender::default(),
            is_compared: watch::Sender::default(),
            at_start,
            is_rebuilding: at_start.is_rebuilding.into(),
            is_suspect: at_start.is_suspect.into(),
        }
    }

    /// Returns the reason why the store must not be served, if there is one.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        if self.is_rebuilding() { Some(REBUILDING) } else { self.is_suspect().then_some(SUSPECT) }
    }

    /// Returns true until a store that was damaged or missing has every acknowledged write again.
    pub(super) fn is_rebuilding(&self) -> bool {
        self.is_rebuilding.load(Ordering::Acquire)
    }

    pub(super) fn on_rebuilt(&self) {
        self.is_rebuilding.store(false, Ordering::Release);
    }

    /// Records the checks and reports in the responses to applied entries.
    pub(crate) fn on_applied(&self, responses: &[Response]) {
        for answer in responses.iter().flatten() {
            match answer {
                Answer::HashCheck(view) => {
                    self.latest.send_modify(|checks| {
                        checks.entry(view.applied().0).or_default();
                        while checks.len() > CHECKS_MAX {
                            checks.pop_first();
                        }
                    });
                    self.due.send_replace(Some(view.clone()));
                }
                Answer::HashReport(report) => self.change(report.check, |check| {
                    check.reports.insert(report.member, report.clone());
                }),
                _ => {}
            }
        }
    }

    fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Acquire)
    }

    fn change(&self, index: u64, change: impl FnOnce(&mut Check)) {
        self.latest.send_if_modified(|checks| checks.get_mut(&index).map(change).is_some());
    }
}

/// Reports the hash of this node for each check, and proposes the periodic checks.
pub(crate) async fn run(backend: Backend, checks: Arc<Checks>) {
    let config = backend.config.corruption_checks;
    let leads = || backend.node.leadership().current().is_leader() && has_peers(&backend);
    let mut checked = backend.reader.compacted();
    let is_compacted = || {
        let compacted = backend.reader.compacted();
        leads() && std::mem::replace(&mut checked, compacted) != compacted
    };
    tokio::join!(
        report(&backend, &checks),
        check_every(&backend, config.every, leads),
        check_every(&backend, config.after_compaction, is_compacted),
        check_every(&backend, Some(SUSPECT_INTERVAL), || checks.is_suspect()),
    );
}

/// Proposes the check of this start, and judges this member by all further checks. Returns when it has
/// become suspect.
pub(crate) async fn supervise(backend: &Backend, checks: &Checks) -> Finding {
    while backend.linearizable().await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
    // Earlier checks may have the reports of stores that were rebuilt since.
    let first = backend.reader.applied().0 + 1;
    let Condition { is_new, is_suspect, .. } = checks.at_start;
    let is_requested = backend.config.corruption_checks.at_start;
    if is_suspect || (has_peers(backend) && (is_requested || !is_new)) {
        while !propose_check(backend).await {
            sleep(RETRY_PAUSE).await;
        }
    } else {
        checks.is_compared.send_replace(true);
    }
    match judge_from(backend, checks, first).await {
        Ok(finding) => finding,
        Err(error) => {
            backend.reader.fail(error);
            pending().await
        }
    }
}

/// Waits for the check of this start, if the settings ask for that. Without a quorum, the node starts
/// unchecked, as in etcd.
pub(crate) async fn await_first(backend: &Backend, checks: &Checks) {
    // A suspect member refuses clients anyway, and must tell operators why.
    if !backend.config.corruption_checks.at_start || checks.is_suspect() {
        return;
    }
    tracing::info!("comparing the data with the other members");
    let mut is_compared = checks.is_compared.subscribe();
    tokio::select! {
        _ = is_compared.wait_for(|is_compared| *is_compared) => {}
        status = backend.leaderless() => {
            tracing::warn!(%status, "cannot compare the data with the other members, starting");
        }
    }
}

async fn judge_from(backend: &Backend, checks: &Checks, first: u64) -> Result<Finding, StoreError> {
    let mut latest = checks.latest.subscribe();
    let mut confirmed = 0;
    // The end of the wait for missing reports, counted from the first check with the present verdict.
    let mut waiting: Option<(Verdict, Instant)> = None;
    loop {
        let members = backend.node.membership().current().membership;
        let voters = members.voters().map(NodeId::get).collect();
        let judged = judge_latest(&latest.borrow_and_update(), first, &voters);
        match judged {
            None => {}
            Some(Judged { verdict: Verdict::Confirmed, index, hashes, .. }) => {
                waiting = None;
                if std::mem::replace(&mut confirmed, index) != index {
                    tracing::info!(check = index, hashes, "a majority has the data of this member");
                }
                set_suspect(backend, checks, false).await?;
                checks.is_compared.send_replace(true);
            }
            Some(Judged { verdict: Verdict::Outvoted, index, hashes, .. }) => {
                tracing::error!(
                    check = index,
                    hashes,
                    "a majority has other data than this member"
                );
                set_suspect(backend, checks, true).await?;
                let is_again = checks.at_start.is_suspect && checks.at_start.is_rebuilding;
                return Ok(if is_again && confirmed == 0 {
                    Finding::OutvotedAgain
                } else {
                    Finding::Outvoted
                });
            }
            Some(Judged { verdict, index, hashes, deadline }) => {
                let earlier = waiting.filter(|(earlier, _)| *earlier == verdict);
                let (_, deadline) = *waiting.insert(earlier.unwrap_or((verdict, deadline)));
                if Instant::now() < deadline {
                    drop(timeout_at(deadline, latest.changed()).await);
                    continue;
                }
                if verdict == Verdict::Open {
                    checks.is_compared.send_replace(true);
                } else if !checks.is_suspect() {
                    tracing::error!(check = index, hashes, "{SUSPECT}");
                    set_suspect(backend, checks, true).await?;
                    return Ok(Finding::Disputed);
                }
            }
        }
        // `checks` holds the sender, so the channel stays open.
        drop(latest.changed().await);
    }
}

/// A check that this member has hashed.
struct Judged {
    verdict: Verdict,
    index: u64,
    /// The hash of each member, for the log.
    hashes: String,
    deadline: Instant,
}

/// Returns the newest check from `first` on that has a result, or else the newest one that is open.
fn judge_latest(
    checks: &BTreeMap<u64, Check>,
    first: u64,
    voters: &BTreeSet<u64>,
) -> Option<Judged> {
    let judged = checks.range(first..).filter_map(|(&index, Check { reports, own })| {
        let (own, deadline) = own.as_ref()?;
        let others = reports.values().filter(|other| other.member != own.member);
        let hashes = [own].into_iter().chain(others);
        let hashes = hashes.map(|report| format!("{:x}={:08x}", report.member, report.hash));
        let hashes = hashes.collect::<Vec<_>>().join(" ");
        let verdict = verdict::judge(own, reports, voters);
        Some(Judged { verdict, index, hashes, deadline: *deadline })
    });
    // A slow member completes only earlier checks, so an outvoted one must not wait for the newest.
    judged.max_by_key(|check| {
        (check.verdict == Verdict::Outvoted, check.verdict != Verdict::Open, check.index)
    })
}

/// Records durably whether this member is suspect.
async fn set_suspect(
    backend: &Backend,
    checks: &Checks,
    is_suspect: bool,
) -> Result<(), StoreError> {
    if checks.is_suspect.swap(is_suspect, Ordering::AcqRel) == is_suspect {
        return Ok(());
    }
    let marker = suspect_marker(&store_dir(&backend.config));
    let recording = tokio::task::spawn_blocking(move || {
        let changed =
            if is_suspect { File::create(&marker).map(drop) } else { fs::remove_file(&marker) };
        changed.at(&marker).and_then(|()| store::sync_parent(&marker))
    });
    recording.await.unwrap_or(Err(StoreError::Closed))
}

/// Hashes each state that is due, and reports the hash. If a new check begins in the meantime, the
/// ones before it are skipped.
async fn report(backend: &Backend, checks: &Checks) {
    let mut due = checks.due.subscribe();
    while due.wait_for(Option::is_some).await.is_ok() {
        let Some(view) = checks.due.send_replace(None) else { continue };
        let check = view.applied().0;
        let began = Instant::now();
        let hash = match hash(view).await {
            Ok(hash) => hash,
            Err(error) => {
                backend.reader.fail(error);
                return;
            }
        };
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let report = HashReport { check, member: backend.id.get(), hash, version };
        let deadline = Instant::now() + REPORTS_WAIT_MIN.max(SLOWNESS_MAX * began.elapsed());
        checks.change(check, |check| check.own = Some((report.clone(), deadline)));
        // A lost report could leave a healthy member without its majority.
        while backend.propose(&Caller::Node, Action::HashReport(report.clone())).await.is_err()
            && checks.due.borrow().is_none()
        {
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Hashes a state on a thread of its own, which runs only when the node has nothing else to do.
async fn hash(view: StateView) -> Result<u32, StoreError> {
    let (sender, hashed) = oneshot::channel();
    let hash = move || {
        // On Linux, this changes only the current thread. A failure is harmless.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::setpriority_process(None, 19);
        // The receiver is dropped when the node stops.
        let _ = sender.send(view.hash());
    };
    let thread = std::thread::Builder::new().name("kv-hash".into()).spawn(hash);
    thread.map_err(|error| StoreError::Thread(error.into()))?;
    hashed.await.unwrap_or_else(|_| Err(StoreError::panicked("hashing the store")))
}

/// Proposes a check every `interval` if `is_due` returns true.
async fn check_every(
    backend: &Backend,
    interval: Option<Duration>,
    mut is_due: impl FnMut() -> bool,
) {
    let Some(interval) = interval else { return };
    loop {
        sleep(interval).await;
        if is_due() && !propose_check(backend).await {
            tracing::warn!("cannot begin a comparison of the members");
        }
    }
}

async fn propose_check(backend: &Backend) -> bool {
    backend.propose(&Caller::Node, Action::HashCheck(HashCheck {})).await.is_ok()
}

fn has_peers(backend: &Backend) -> bool {
    backend.node.membership().current().membership.members().len() > 1
}
