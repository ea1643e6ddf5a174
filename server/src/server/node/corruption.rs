//! Compares the data of all members, and raises the CORRUPT alarm for one whose data differs.
//!
//! ```text
//!   proposer      HashCheck ───▶ log ─▶ each member hashes its state as of this entry
//!   each member   HashReport ──▶ log ─▶ the proposer compares the hashes
//! ```
//! All members hash exactly the same state, however far they are behind, and a check needs no
//! connections besides those of Raft. The leader proposes checks periodically, and a starting node
//! proposes one before it serves clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kontiki::NodeId;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::backend::{Backend, mismatch, stopped};
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use crate::proto::kontiki::command::Action;
use crate::proto::kontiki::{HashCheck, HashReport};
use crate::server::ServeError;
use crate::store::{Answer, Caller, Response, StateView, StoreError};

/// The member id in an alarm if the corrupt member cannot be determined, as in etcd.
const UNKNOWN_MEMBER: u64 = 0;
/// The number of checks whose reports are kept.
const CHECKS_MAX: usize = 8;
/// The minimum time to wait for the reports of other members after this one has reported.
const REPORTS_WAIT_MIN: Duration = Duration::from_secs(5);

/// The reports of one check, by member.
type Reports = BTreeMap<u64, HashReport>;

/// The known state of this node's data, and the checks that it has applied.
pub(crate) struct Checks {
    /// The newest state that this node has to hash.
    due: watch::Sender<Option<StateView>>,
    /// The reports of the latest checks, by the index of the check.
    reports: watch::Sender<BTreeMap<u64, Reports>>,
    is_rebuilding: AtomicBool,
}

impl Checks {
    pub(crate) fn new(is_rebuilding: bool) -> Self {
        let (due, reports) = Default::default();
        Self { due, reports, is_rebuilding: AtomicBool::new(is_rebuilding) }
    }

    /// Returns true until a store that was damaged or missing has every acknowledged write again.
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.is_rebuilding.load(Ordering::Acquire)
    }

    pub(crate) fn on_rebuilt(&self) {
        self.is_rebuilding.store(false, Ordering::Release);
    }

    /// Records the checks and reports in the responses to applied entries.
    pub(crate) fn on_applied(&self, responses: &[Response]) {
        for answer in responses.iter().flatten() {
            match answer {
                Answer::HashCheck(view) => {
                    self.reports.send_modify(|checks| {
                        checks.entry(view.applied().0).or_default();
                        while checks.len() > CHECKS_MAX {
                            checks.pop_first();
                        }
                    });
                    self.due.send_replace(Some(view.clone()));
                }
                Answer::HashReport(report) => self.record(report),
                _ => {}
            }
        }
    }

    fn record(&self, report: &HashReport) {
        self.reports.send_if_modified(|checks| {
            let reports = checks.get_mut(&report.check);
            reports.is_some_and(|it| it.insert(report.member, report.clone()).is_none())
        });
    }
}

/// Reports the hash of this node for each check, and proposes checks while this node is the leader.
pub(crate) async fn run(backend: Backend, checks: Arc<Checks>) {
    let config = backend.config.corruption_checks;
    let mut checked = backend.reader.compacted();
    let is_compacted = || {
        let compacted = backend.reader.compacted();
        std::mem::replace(&mut checked, compacted) != compacted
    };
    tokio::join!(
        report(&backend, &checks),
        check_every(&backend, &checks, config.every, || true),
        check_every(&backend, &checks, config.after_compaction, is_compacted),
    );
}

/// Hashes each state that is due, and reports the hash. If a new check begins in the meantime, the
/// ones before it are skipped.
async fn report(backend: &Backend, checks: &Checks) {
    let mut due = checks.due.subscribe();
    while due.wait_for(Option::is_some).await.is_ok() {
        let Some(view) = checks.due.send_replace(None) else { continue };
        let check = view.applied().0;
        let hash = match hash(view).await {
            Ok(hash) => hash,
            Err(error) => {
                backend.reader.fail(error);
                return;
            }
        };
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let report = HashReport { check, member: backend.id.get(), hash, version };
        checks.record(&report);
        if let Err(status) = backend.propose(&Caller::Node, Action::HashReport(report)).await {
            tracing::warn!(check, %status, "cannot report the hash of this member");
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

/// Compares the members every `interval` if this node is the leader and `is_due` returns true.
async fn check_every(
    backend: &Backend,
    checks: &Checks,
    interval: Option<Duration>,
    mut is_due: impl FnMut() -> bool,
) {
    let Some(interval) = interval else { return };
    loop {
        sleep(interval).await;
        if !backend.node.leadership().current().is_leader() || !is_due() {
            continue;
        }
        match compare(backend, checks, |_, _| false).await {
            Ok(corrupt) => {
                let must_leave = corrupt.contains(&backend.id.get());
                raise_alarms(backend, corrupt).await;
                // New members get their data from the leader.
                if must_leave && let Err(status) = backend.transfer(None).await {
                    tracing::error!(%status,
                        "this member is corrupt, but cannot transfer its leadership");
                }
            }
            Err(status) => tracing::warn!(%status, "cannot compare the members"),
        }
    }
}

async fn raise_alarms(backend: &Backend, corrupt: BTreeSet<u64>) {
    let alarm = AlarmType::Corrupt.into();
    for member_id in corrupt {
        // A check takes seconds, in which the operator may have removed the member and ended its alarm.
        let members = backend.node.membership().current().membership;
        let was_removed = NodeId::new(member_id).is_some_and(|id| members.was_removed(id));
        if was_removed || backend.reader.alarms().contains(&AlarmMember { member_id, alarm }) {
            continue;
        }
        let action = AlarmAction::Activate.into();
        let raise = Action::Alarm(AlarmRequest { action, member_id, alarm });
        if let Err(status) = backend.propose(&Caller::Node, raise).await {
            tracing::error!(%status, "cannot raise the CORRUPT alarm");
        }
    }
}

/// Compares this node with the other members before it serves clients. Without a quorum, the node
/// starts unchecked, as in etcd.
///
/// # Errors
/// Fails if the data of this node differs.
pub(crate) async fn check_at_start(backend: &Backend, checks: &Checks) -> Result<(), ServeError> {
    if !backend.config.corruption_checks.at_start {
        return Ok(());
    }
    tracing::info!("comparing the data with the other members");
    // An equal majority is enough. Otherwise, every report counts.
    let is_enough = |reports: &Reports, voters: &BTreeSet<u64>| {
        is_majority(reports.keys(), voters) && corrupt_members(reports, voters).is_empty()
    };
    let mut compared = compare(backend, checks, is_enough).await;
    // The first proposal is easily lost while the connections open.
    if compared.is_err() && backend.node.leadership().current().leader.is_some() {
        compared = compare(backend, checks, is_enough).await;
    }
    match compared {
        Ok(corrupt) if corrupt.contains(&backend.id.get()) => Err(ServeError::Corrupt),
        Ok(corrupt) if corrupt.contains(&UNKNOWN_MEMBER) => Err(ServeError::Diverged),
        Ok(_) => Ok(()),
        Err(status) => {
            tracing::warn!(%status, "cannot compare the data with the other members, starting");
            Ok(())
        }
    }
}

/// Starts a check, waits for the reports of all members or until `is_enough`, and returns the
/// members whose data is corrupt.
async fn compare(
    backend: &Backend,
    checks: &Checks,
    is_enough: impl Fn(&Reports, &BTreeSet<u64>) -> bool,
) -> Result<BTreeSet<u64>, Status> {
    let began = Instant::now();
    let check = match backend.propose(&Caller::Node, Action::HashCheck(HashCheck {})).await? {
        Answer::HashCheck(view) => view.applied().0,
        other => return Err(mismatch(&other)),
    };
    let members = backend.node.membership().current().membership;
    let voters = members.voters().map(NodeId::get).collect();
    let own = backend.id.get();
    let has_own = |reports: &Reports| reports.contains_key(&own);
    let is_complete = |reports: &Reports| {
        let mut ids = members.members().iter().map(|member| member.id.get());
        has_own(reports) && (ids.all(|id| reports.contains_key(&id)) || is_enough(reports, &voters))
    };
    // Members skip this check if another node has proposed a later one, which is as good.
    let mut checks = checks.reports.subscribe();
    let own_report = checks.wait_for(|checks| checks.range(check..).any(|(_, it)| has_own(it)));
    own_report.await.map_err(|_| stopped())?;
    // The other members need about as long as this one.
    let wait = REPORTS_WAIT_MIN.max(2 * began.elapsed());
    let complete = checks.wait_for(|checks| checks.range(check..).any(|(_, it)| is_complete(it)));
    drop(timeout(wait, complete).await);

    let checks = checks.borrow().clone();
    let most = checks.range(check..).max_by_key(|(_, reports)| reports.len());
    let Some((check, reports)) = most else { return Ok(BTreeSet::new()) };
    let corrupt = corrupt_members(reports, &voters);
    let (compared, took) = (reports.len(), began.elapsed());
    if corrupt.is_empty() {
        tracing::info!(check, compared, ?took, "compared the members, all are equal");
    } else {
        let hashes = reports.values().map(|it| format!("{:x}={:08x}", it.member, it.hash));
        let hashes = hashes.collect::<Vec<_>>().join(" ");
        let corrupt = corrupt.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(" ");
        tracing::error!(check, corrupt, hashes, "the data of the members differs");
    }
    Ok(corrupt)
}

/// Returns the members whose hash differs from that of a majority, or [`UNKNOWN_MEMBER`] if no
/// majority has the same hash. Members of different releases are not compared.
fn corrupt_members(reports: &Reports, voters: &BTreeSet<u64>) -> BTreeSet<u64> {
    let mut releases = BTreeMap::<&str, BTreeMap<u32, BTreeSet<u64>>>::new();
    for report in reports.values() {
        let members = releases.entry(&report.version).or_default().entry(report.hash).or_default();
        members.insert(report.member);
    }
    let corrupt = |hashes: BTreeMap<u32, BTreeSet<u64>>| {
        if hashes.len() < 2 {
            BTreeSet::new()
        } else if hashes.values().any(|members| is_majority(members, voters)) {
            let minorities = hashes.into_values().filter(|members| !is_majority(members, voters));
            minorities.flatten().collect()
        } else {
            BTreeSet::from([UNKNOWN_MEMBER])
        }
    };
    releases.into_values().flat_map(corrupt).collect()
}

fn is_majority<'a>(members: impl IntoIterator<Item = &'a u64>, voters: &BTreeSet<u64>) -> bool {
    members.into_iter().filter(|member| voters.contains(member)).count() > voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares reports of `(member, hash, release)` in a cluster with the voters 1 to `voters`.
    fn corrupt(voters: u64, reports: &[(u64, u32, &str)]) -> Vec<u64> {
        let report = |&(member, hash, version): &(u64, u32, &str)| {
            (member, HashReport { check: 7, member, hash, version: version.to_owned() })
        };
        let reports = reports.iter().map(report).collect();
        corrupt_members(&reports, &(1..=voters).collect()).into_iter().collect()
    }

    #[test]
    fn names_the_members_that_differ_from_a_majority() {
        assert_eq!(corrupt(3, &[(1, 5, "a"), (2, 5, "a"), (3, 5, "a")]), [0; 0]);
        assert_eq!(corrupt(3, &[(1, 5, "a"), (2, 6, "a"), (3, 5, "a")]), [2]);
        assert_eq!(
            corrupt(5, &[(1, 5, "a"), (2, 6, "a"), (3, 5, "a"), (4, 7, "a"), (5, 5, "a")]),
            [2, 4]
        );
        // A learner does not count towards the majority, but can be corrupt.
        assert_eq!(corrupt(3, &[(1, 5, "a"), (2, 5, "a"), (9, 6, "a")]), [9]);
        assert_eq!(corrupt(3, &[(1, 5, "a"), (8, 6, "a"), (9, 6, "a")]), [UNKNOWN_MEMBER]);
    }

    #[test]
    fn does_not_guess_without_a_majority() {
        assert_eq!(corrupt(2, &[(1, 5, "a"), (2, 6, "a")]), [UNKNOWN_MEMBER]);
        assert_eq!(corrupt(3, &[(1, 5, "a"), (3, 6, "a")]), [UNKNOWN_MEMBER]);
        assert_eq!(corrupt(3, &[(1, 5, "a")]), [0; 0]);
        assert_eq!(corrupt(3, &[]), [0; 0]);
    }

    #[test]
    fn does_not_compare_different_releases() {
        assert_eq!(corrupt(3, &[(1, 5, "a"), (2, 6, "b"), (3, 5, "a")]), [0; 0]);
        assert_eq!(corrupt(3, &[(1, 5, "a"), (2, 6, "b"), (3, 7, "a")]), [UNKNOWN_MEMBER]);
    }
}
