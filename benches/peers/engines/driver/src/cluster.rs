//! One run: starts the nodes of a system on empty directories, measures one workload, and checks
//! that every node has applied the acknowledged commands.

use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::Error;
use crate::eviction::Eviction;
use crate::perf::{Count, Perf};
use crate::plan::{Call, Setup, Workload};
use crate::process::{Node, POLL};
use crate::programs::{command, with_slow_syncs};
use crate::systems::{Language, System};

/// The longest wait for anything but the load itself.
const PATIENCE: Duration = Duration::from_secs(30);
/// The longest wait for two snapshots of accounts.
const SNAPSHOTS_TIME_MAX: Duration = Duration::from_secs(900);

/// A JVM has finished compiling if it compiles for at most this share of a run.
const COMPILING_SHARE_MAX: f64 = 0.03;
/// The longest wait for that.
const COMPILING_MAX: Duration = Duration::from_secs(180);
/// The callers with which a JVM warms up. They make many batches, so that rare paths are compiled too.
const WARM_CALLERS: u64 = 32;

/// The figures of one run.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    pub calls_per_second: f64,
    pub failures_per_second: f64,
    pub p50_micros: f64,
    pub p99_micros: f64,
    /// The slowest call, and the snapshots of the leader. Measured only with accounts.
    pub slowest_micros: f64,
    pub snapshots: f64,
    /// The CPU time of all processes for each call.
    pub cpu_micros: f64,
    /// The events of all processes that `--count` names.
    pub counts: Vec<Count>,
    /// The largest resident memory of any process.
    pub peak_megabytes: f64,
    /// Set if node 1 no longer leads every group in the term in which the run began.
    pub has_new_term: bool,
}

#[derive(Clone, Copy)]
pub struct Timing {
    pub warm: Duration,
    pub measure: Duration,
}

pub struct Cluster {
    system: System,
    workload: Workload,
    nodes: Vec<Node>,
    /// The directories are removed after the nodes have been killed.
    dir: TempDir,
    _buffers: TempDir,
}

/// The answer of a node to `status`.
struct Status {
    led: u64,
    terms: u64,
    counted_bytes: u64,
}

/// The answers to one `load`.
struct Outcome {
    sample: Sample,
    /// The bytes that each node must count. A failed command may have been applied or not.
    bytes: RangeInclusive<u64>,
}

impl Cluster {
    /// Starts the nodes, with their data in a new directory within `base`.
    pub fn start(
        programs: &Path,
        base: &Path,
        system: System,
        workload: Workload,
    ) -> Result<Self, Error> {
        let variant = workload.variant(system).expect("the plan has only pairs that can run");
        let variant = match workload.setup.state_size() {
            Some(size) => &format!("{variant}:{size}"),
            None => variant,
        };
        let dir = TempDir::with_prefix_in("kontiki-engines-", base)?;
        let buffers = TempDir::with_prefix_in("kontiki-engines-", "/dev/shm")?;
        let addresses: Vec<_> = (0..workload.setup.members()).map(|_| next_address()).collect();
        let start = |id: u64| {
            let data = dir.path().join(id.to_string());
            fs::create_dir(&data)?;
            let mut command = command(system, programs, &buffers.path().join(id.to_string()));
            if workload.setup == Setup::Slow {
                command = with_slow_syncs(&command);
            }
            command.args([variant, &id.to_string(), &workload.groups().to_string()]);
            Node::start(command.arg(data).args(&addresses))
        };
        let processes = if workload.setup == Setup::Memory { 1 } else { workload.setup.members() };
        let nodes = (1..=processes).map(start).collect::<Result<_, _>>()?;
        Ok(Self { system, workload, nodes, dir, _buffers: buffers })
    }

    /// Waits until node 1 leads every group.
    pub fn elect(&self) -> Result<(), Error> {
        if let Some(rows) = self.workload.setup.state_size() {
            // A node answers once it has written its rows.
            for node in &self.nodes {
                node.send("status")?;
                node.answer::<3>(PATIENCE + Duration::from_micros(100 * rows))?;
            }
        }
        wait_for("node 1 to lead every group", || {
            if status(&self.nodes[0])?.led == self.workload.groups() {
                return Ok(true);
            }
            // A single process holds all members.
            for node in self.nodes.iter().skip(usize::from(self.nodes.len() > 1)) {
                node.send("yield")?;
                node.answer::<1>(PATIENCE)?;
            }
            Ok(false)
        })
    }

    /// Runs the workload. `perf` watches the nodes only during the measurement.
    pub fn measure(self, timing: Timing, perf: Option<Perf>) -> Result<Sample, Error> {
        let groups = self.workload.groups();
        self.elect()?;
        // Every leader applies an entry of its term before the first read.
        let brief = Timing { warm: Duration::ZERO, measure: POLL };
        let first = self
            .load(
                Workload { setup: Setup::Disk, call: Call::Write(1), callers: groups },
                brief,
                None,
            )?
            .bytes;
        File::open(self.dir.path())?.sync_all()?; // Commits the removal of the previous run's files.
        let has_updates = self.workload.setup.has_updates();
        let _eviction = has_updates.then(|| Eviction::start(self.dir.path())).transpose()?;
        let before = status(&self.nodes[0])?;
        let mut bytes = first;
        if self.system.language() == Language::Java {
            let warming = Workload { callers: WARM_CALLERS, ..self.workload };
            self.load_compiled(warming, timing, None, &mut bytes)?;
        }
        let mut sample = self.load_compiled(self.workload, timing, perf, &mut bytes)?;
        if self.workload.setup.has_accounts() {
            self.nodes[0].send("pauses")?;
            let [slowest_nanos, snapshots] = self.nodes[0].answer(PATIENCE)?;
            sample.slowest_micros = slowest_nanos as f64 / 1e3;
            sample.snapshots = snapshots as f64;
        }
        for node in &self.nodes {
            let megabytes = node.process.peak_bytes()? as f64 / 1e6;
            sample.peak_megabytes = sample.peak_megabytes.max(megabytes);
        }
        self.check_counts(bytes)?;
        let after = status(&self.nodes[0])?;
        sample.has_new_term = after.led != groups || after.terms != before.terms;
        Ok(sample)
    }

    /// Repeats a load until no JVM compiles during it. Adds the bytes of all runs to `bytes`.
    fn load_compiled(
        &self,
        workload: Workload,
        timing: Timing,
        perf: Option<Perf>,
        bytes: &mut RangeInclusive<u64>,
    ) -> Result<Sample, Error> {
        let tolerated = (timing.warm + timing.measure).mul_f64(COMPILING_SHARE_MAX);
        let start = Instant::now();
        while start.elapsed() < COMPILING_MAX {
            let before = self.compile_times()?;
            let outcome = self.load(workload, timing, perf)?;
            *bytes = bytes.start() + outcome.bytes.start()..=bytes.end() + outcome.bytes.end();
            let after = self.compile_times()?;
            if after.into_iter().zip(before).all(|(after, before)| after - before <= tolerated) {
                return Ok(outcome.sample);
            }
        }
        Err(format!("the JVMs still compile after {COMPILING_MAX:?}").into())
    }

    /// Returns the time for which each JVM has compiled so far.
    fn compile_times(&self) -> Result<Vec<Duration>, Error> {
        let jvms = self.nodes.iter().filter(|_| self.system.language() == Language::Java);
        let ask = |node: &Node| {
            node.send("compiled")?;
            node.answer(PATIENCE).map(|[millis]| Duration::from_millis(millis))
        };
        jvms.map(ask).collect()
    }

    fn load(
        &self,
        workload: Workload,
        Timing { warm, measure }: Timing,
        perf: Option<Perf>,
    ) -> Result<Outcome, Error> {
        let Workload { setup, callers, .. } = workload;
        let bytes = workload.bytes();
        let is_on_follower = matches!(setup, Setup::Follower | Setup::Remote | Setup::Outside);
        let node = &self.nodes[usize::from(is_on_follower)];
        let kind = if setup.has_rate() { "arrive" } else { "load" };
        let (snapshots, patience) =
            if setup.has_accounts() { (" 2", SNAPSHOTS_TIME_MAX) } else { ("", PATIENCE) };
        node.send(&format!(
            "{kind} {bytes} {callers} {} {}{snapshots}",
            warm.as_millis(),
            measure.as_millis()
        ))?;
        node.answer::<1>(warm + PATIENCE)?;
        let cpu_before = self.cpu_time()?;
        let processes: Vec<_> = self.nodes.iter().map(|node| node.process.id()).collect();
        let perf = perf.map(|perf| perf.attach(&processes, measure)).transpose()?;
        let [calls, failures, nanos] = node.answer(measure + patience)?.map(|it| it as f64);
        let cpu = self.cpu_time()? - cpu_before;
        let [p50, p99, succeeded, failed] = node.answer(PATIENCE)?;
        let calls_per_second = calls * 1e9 / nanos;
        let counts = perf.map(|perf| perf.finish(calls_per_second)).transpose()?;
        let sample = Sample {
            calls_per_second,
            counts: counts.unwrap_or_default(),
            failures_per_second: failures * 1e9 / nanos,
            p50_micros: p50 as f64 / 1e3,
            p99_micros: p99 as f64 / 1e3,
            cpu_micros: cpu.as_secs_f64() * 1e6 / calls,
            ..Sample::default()
        };
        Ok(Outcome { sample, bytes: succeeded * bytes..=(succeeded + failed) * bytes })
    }

    fn check_counts(&self, expected: RangeInclusive<u64>) -> Result<(), Error> {
        let mut counts = Vec::new();
        let outcome = wait_for("all nodes to count the acknowledged bytes", || {
            let count = |node| status(node).map(|it| it.counted_bytes);
            counts = self.nodes.iter().map(count).collect::<Result<_, _>>()?;
            Ok(agree(&counts, self.workload.setup.members(), &expected))
        });
        Ok(outcome.map_err(|error| format!("{error}: expected {expected:?}, found {counts:?}"))?)
    }

    fn cpu_time(&self) -> Result<Duration, Error> {
        self.nodes.iter().map(|node| node.process.cpu_time()).sum()
    }
}

/// Returns whether all members have counted the same, expected bytes. A single process reports the
/// sum of its members.
fn agree(counts: &[u64], members: u64, expected: &RangeInclusive<u64>) -> bool {
    match *counts {
        [sum] => sum % members == 0 && expected.contains(&(sum / members)),
        _ => counts.iter().all(|count| *count == counts[0] && expected.contains(count)),
    }
}

fn status(node: &Node) -> Result<Status, Error> {
    node.send("status")?;
    let [led, terms, counted_bytes] = node.answer(PATIENCE)?;
    Ok(Status { led, terms, counted_bytes })
}

fn wait_for(what: &str, mut holds: impl FnMut() -> Result<bool, Error>) -> Result<(), Error> {
    let start = Instant::now();
    while !holds()? {
        if start.elapsed() > PATIENCE {
            return Err(format!("waited {PATIENCE:?} for {what}").into());
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Returns a port of a loopback address that only this driver uses.
fn next_address() -> String {
    static USED: AtomicU16 = AtomicU16::new(0);
    let [.., high, low] = std::process::id().to_be_bytes();
    format!("127.81.{high}.{low}:{}", 21_000 + USED.fetch_add(1, Relaxed) % 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_must_count_the_acknowledged_bytes() {
        assert!(agree(&[32, 32, 32], 3, &(32..=32)));
        assert!(agree(&[96], 3, &(32..=32)));
        assert!(agree(&[48, 48, 48], 3, &(32..=48)), "a failed command was applied");
        assert!(!agree(&[32, 48, 48], 3, &(32..=48)), "the nodes differ");
        assert!(!agree(&[16, 16, 16], 3, &(32..=32)), "a command is lost");
        assert!(!agree(&[48, 48, 48], 3, &(32..=32)), "a command was applied twice");
        assert!(!agree(&[97], 3, &(32..=32)));
    }
}
