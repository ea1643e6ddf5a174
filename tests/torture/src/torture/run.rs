//! The main loop: one step of the schedule after the other, an audit after each epoch, and a final
//! one.

use std::path::PathBuf;
use std::pin::Pin;
use std::time::{Duration, Instant};

use kontiki_client::proto::etcdserverpb::DeleteRangeRequest;
use kontiki_client::{Client, prefix_end};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::links::Links;
use super::node::Common;
use super::operations::{REVISIONS_KEPT, TIMEOUTS};
use super::report::Report;
use super::schedule::{Kind, Schedule, Step};
use super::traces::Traces;
use super::{Length, Options, until};
use crate::workload::record::{Audit, PermittedValues, changed_since};
use crate::workload::{Mix, Workload};
use kontiki_server::cli::{Failure, stop_requested};

/// After this time the clients pause, and their record is checked.
const EPOCH: Duration = Duration::from_secs(20);
/// Number of writes that must be acknowledged after each step.
const PROGRESS: u64 = 20;
/// The prefix of all keys that the clients write.
const KEYS: &str = "t/";

/// Prints progress on standard error. Ignores errors: a closed standard error must not end the run.
macro_rules! progress {
    ($($text:tt)*) => {{
        use std::io::Write;
        let _ = writeln!(std::io::stderr(), $($text)*);
    }};
}

/// Runs the torture test. Returns an error if it could not start or was interrupted twice; all
/// violations are in the report.
pub(crate) async fn run(options: &Options) -> Result<Report, Failure> {
    let mut report = Report::new(options);
    let kinds = supported(options, &mut report);
    if kinds.is_empty() {
        return Err(Failure::new("this machine supports none of the selected faults"));
    }
    let executable = std::env::current_exe()
        .map_err(|error| Failure::new(format!("cannot find the path of this program: {error}")))?;
    let has_proxies = Links::check().is_ok();
    let (dir, traces) = (options.dir.clone(), Traces::new(options.dir.clone()));
    let common = Common { executable, dir, flags: flags(options), has_proxies, traces };
    let fills_disks = kinds.contains(&Kind::Disk);
    progress!("seed {}; the nodes are in {}", options.seed, options.dir.display());

    let mut stop_signal = std::pin::pin!(stop_requested());
    let cluster = tokio::select! {
        cluster = Cluster::start(common, options.nodes, options.seed, fills_disks) => cluster?,
        () = &mut stop_signal => return Err(Failure::new("interrupted before the first step")),
    };
    if let (true, Err(reason)) = (fills_disks, &cluster.small_disk) {
        report.note_no_small_disk(reason);
    }
    let workload = Workload::start(
        "t",
        Mix::All,
        options.clients,
        options.seed,
        cluster.endpoints.subscribe(),
    );
    let schedule = Schedule::new(options.seed, &kinds);
    let length = options.length;
    let mut run = Run {
        cluster,
        workload,
        schedule,
        report,
        epoch: 0,
        permitted: PermittedValues::new(),
        length,
        seed: options.seed,
        histories: options.histories.clone(),
        has_stopped_tracing: false,
    };
    let outcome = run.torture(stop_signal).await;
    run.report.counts = run.workload.counts();
    run.workload.end().await;
    let traces = run.cluster.common.traces.clone();
    run.cluster.end().await;
    match traces.check() {
        Ok(figures) => run.report.traced = Some(figures),
        Err(broken) => run.report.found.push(broken),
    }
    match outcome {
        Ok(()) => Ok(run.report),
        Err(End::Failed(failure)) => {
            run.report.found.push(failure.to_string());
            Ok(run.report)
        }
        Err(End::Stopped) => Err(Failure::new("interrupted twice; the last epoch was not checked")),
    }
}

/// Returns the selected faults that this machine supports.
fn supported(options: &Options, report: &mut Report) -> Vec<Kind> {
    let mut kinds = options.kinds.clone();
    if let Err(reason) = Links::check() {
        let need_proxies = [Kind::Partition, Kind::Slow];
        kinds.iter().filter(|kind| need_proxies.contains(kind)).for_each(|kind| {
            report.skip(*kind, &reason);
        });
        kinds.retain(|kind| !need_proxies.contains(kind));
    }
    kinds
}

fn flags(options: &Options) -> Vec<String> {
    vec![
        format!("--initial-cluster-token=torture-{:x}", options.seed),
        format!("--snapshot-count={}", options.snapshot_count),
        // An entry has about 200 bytes, so this retains half as many entries.
        format!("--log-retention-bytes={}", options.snapshot_count * 100),
    ]
}

/// The reason why a run ended early.
enum End {
    Failed(Failure),
    Stopped,
}

impl From<Failure> for End {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

struct Run {
    cluster: Cluster,
    workload: Workload,
    schedule: Schedule,
    report: Report,
    epoch: u64,
    /// The permitted values of keys from earlier epochs.
    permitted: PermittedValues,
    length: Length,
    seed: u64,
    histories: Option<PathBuf>,
    has_stopped_tracing: bool,
}

impl Run {
    /// Runs all steps. The first Ctrl-C ends it after the current step, the second one at once.
    async fn torture(&mut self, mut stop: Pin<&mut impl Future<Output = ()>>) -> Result<(), End> {
        let started = Instant::now();
        let (mut is_stopped, mut epoch_started) = (false, started);
        self.workload.work(self.epoch);
        while !is_stopped && !self.is_complete(started) && self.report.found.is_empty() {
            let step = self.schedule.step();
            let stepping = self.step(&step, started);
            is_stopped = stoppable(stepping, stop.as_mut()).await?;
            if epoch_started.elapsed() > EPOCH && !is_stopped {
                self.audit().await?;
                self.clean_up().await?;
                self.epoch += 1;
                self.workload.work(self.epoch);
                epoch_started = Instant::now();
            }
        }
        self.report.took = started.elapsed();
        self.conclude().await?;
        Ok(())
    }

    fn is_complete(&self, started: Instant) -> bool {
        match self.length {
            Length::Time(length) => started.elapsed() >= length,
            Length::Kills(count) => self.report.times(Kind::Kill) >= count,
        }
    }

    /// Runs one step, and waits until writes are acknowledged again.
    async fn step(&mut self, step: &Step, started: Instant) -> Result<(), Failure> {
        let (step_started, mut lines) = (Instant::now(), Vec::new());
        let mut active = None;
        if let Some(fault) = &step.fault {
            let begun = self.cluster.begin(fault).await?;
            lines.push(self.report.count(fault.kind(), &begun.words));
            active = Some((fault, begun));
        }
        if let Some(operation) = &step.operation {
            let words = self.cluster.perform(operation, self.workload.revision()).await?;
            let words: Vec<_> = words.into_iter().map(|word| (word, 1)).collect();
            lines.push(self.report.count(operation.kind(), &words));
        }
        if let Some((fault, begun)) = active {
            sleep(step.hold.saturating_sub(step_started.elapsed())).await;
            self.cluster.end_fault(fault, &begun).await?;
        }
        sleep(step.rest).await;
        let progress = self.workload.progress(PROGRESS).await;
        self.cluster.check_alive()?;
        progress?;
        let gap = self.workload.longest_gap(step_started);
        let kinds = step.fault.iter().map(|it| it.kind());
        for kind in kinds.chain(step.operation.iter().map(|it| it.kind())) {
            self.report.note_gap(kind, gap);
        }
        progress!("{:>7.1} s  {}", started.elapsed().as_secs_f64(), lines.join(" + "));
        Ok(())
    }

    /// Pauses the clients, checks the record of this epoch against the state of all nodes, and
    /// verifies that keys of earlier epochs are unchanged.
    async fn audit(&mut self) -> Result<(), Failure> {
        let record = self.workload.pause().await?;
        let (revision, hash) = self.cluster.wait_until_equal().await?;
        let held = self.cluster.read_keys(0, KEYS).await?;
        self.report.found.extend(changed_since(&self.permitted, &held));
        let now = self.workload.now();
        // The check takes long, and must not delay this runtime.
        let checking = tokio::task::spawn_blocking(move || record.audit(&held, now));
        let (audit, permitted) = checking.await.map_err(Failure::new)?;
        let saved = self.save_history(&audit);
        self.report.add(audit);
        self.report.replicas = Some((self.cluster.nodes.len(), revision, hash));
        self.permitted.extend(permitted);
        saved
    }

    fn save_history(&self, audit: &Audit) -> Result<(), Failure> {
        let Some(dir) = &self.histories else { return Ok(()) };
        let path = dir.join(format!("torture-{}-{}.json", self.seed, self.epoch));
        let saved = audit.history.save(&path);
        saved.map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))
    }

    /// Deletes the single writes of this epoch and old revisions. They are no longer needed.
    async fn clean_up(&mut self) -> Result<(), Failure> {
        let prefix = format!("{KEYS}{}/once/", self.epoch);
        self.permitted.retain(|key, _| !key.starts_with(&prefix));
        let request = DeleteRangeRequest {
            range_end: prefix_end(prefix.as_bytes()).into(),
            key: prefix.into(),
            ..DeleteRangeRequest::default()
        };
        until("old keys are deleted", async || {
            let client = Client::new(self.cluster.endpoints.borrow().clone(), TIMEOUTS);
            client.delete(request.clone()).await.ok()
        })
        .await?;
        self.cluster.compact(self.workload.revision() - REVISIONS_KEPT).await?;
        if self.cluster.common.traces.are_full() && !self.has_stopped_tracing {
            // A node stops tracing only when it restarts.
            self.has_stopped_tracing = true;
            self.restart_all();
        }
        Ok(())
    }

    fn restart_all(&mut self) {
        for at in 0..self.cluster.nodes.len() {
            self.cluster.kill(at);
        }
        (0..self.cluster.nodes.len()).for_each(|at| self.cluster.start_node(at));
    }

    /// Runs the last audit, kills all nodes, and checks that they recover the same state from disk.
    async fn conclude(&mut self) -> Result<(), Failure> {
        self.audit().await?;
        let before = self.report.replicas;
        self.restart_all();
        let leader = self.cluster.wait_for_leader().await?;
        let (revision, hash) = self.cluster.wait_until_equal().await?;
        self.report.terms = self.cluster.inspect(leader).await.map_or(0, |status| status.term);
        // A request without a response may have been executed in the meantime.
        let is_later = before.is_some_and(|(_, before, _)| before < revision);
        let after = Some((self.cluster.nodes.len(), revision, hash));
        if after != before && !is_later {
            let found = format!("after killing all nodes, the state is {after:?}, not {before:?}");
            self.report.found.push(found);
        }
        let held = self.cluster.read_keys(leader, KEYS).await?;
        self.report.found.extend(changed_since(&self.permitted, &held));
        Ok(())
    }
}

/// Runs a step to its end. Returns `true` if a stop was requested meanwhile.
async fn stoppable(
    step: impl Future<Output = Result<(), Failure>>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<bool, End> {
    let mut step = std::pin::pin!(step);
    tokio::select! {
        outcome = &mut step => outcome?,
        () = stop.as_mut() => {
            progress!("stopping after this step; press Ctrl-C again to stop at once");
            tokio::select! {
                outcome = &mut step => outcome?,
                () = stop_requested() => return Err(End::Stopped),
            }
            return Ok(true);
        }
    }
    Ok(false)
}
