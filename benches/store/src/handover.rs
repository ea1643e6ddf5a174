//! `kontiki-bench handover`: measures how fast `kontiki elect` and `etcdctl lock` pass the
//! leadership on.
//!
//! The time runs from the signal that ends one program until the next program has written its first
//! line. It includes the start of that program, a shell.

use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use kontiki_client::proto::etcdserverpb::RangeRequest;
use kontiki_server::cli::{Align, Failure, Table};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::comparison::{self, ComparisonArgs, Outcome, Running};
use super::positive;
use super::stats::Counts;

const PROGRAM: [&str; 4] = ["--", "sh", "-c", "echo $$; exec sleep 3600"];
/// The time for a candidate to open its watch after it has joined the queue.
const SETTLE: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(10);
/// The time limit of a round. It is shorter than the leases, so an expiry is never measured.
const ROUND_MAX: Duration = Duration::from_secs(60);
const TTL: &str = "--ttl=600";

#[derive(Args)]
pub(crate) struct HandoverArgs {
    #[command(flatten)]
    comparison: ComparisonArgs,
    /// Number of handovers of each case
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = positive)]
    rounds: usize,
    /// Path of the etcdctl binary; without it, only `kontiki elect` is measured
    #[arg(long, value_name = "PATH")]
    etcdctl: Option<PathBuf>,
}

/// The process that gets SIGTERM.
#[derive(Clone, Copy)]
enum Target {
    Program,
    Candidate,
}

struct Case {
    name: &'static str,
    binary: PathBuf,
    subcommand: &'static str,
    target: Target,
}

#[derive(Debug, Serialize)]
struct Measured {
    version: String,
    cases: Vec<Handovers>,
}

#[derive(Debug, Serialize)]
struct Handovers {
    name: &'static str,
    count: u64,
    p50_ms: f64,
    p90_ms: f64,
    max_ms: f64,
}

/// A candidate in a process group of its own. Dropping it kills the group.
struct Candidate(Child);

pub(super) fn run(args: &HandoverArgs) -> Result<ExitCode, Failure> {
    let own = std::env::current_exe()
        .map_err(|error| Failure::new(format!("cannot find the path of this program: {error}")))?;
    let elect = |name, target| Case { name, binary: own.clone(), subcommand: "elect", target };
    let mut cases = vec![
        elect("kontiki elect gets SIGTERM", Target::Candidate),
        elect("the program of kontiki elect ends", Target::Program),
    ];
    // etcdctl does not pass SIGTERM on to its program.
    cases.extend(args.etcdctl.clone().map(|binary| Case {
        name: "the program of etcdctl lock ends",
        binary,
        subcommand: "lock",
        target: Target::Program,
    }));
    comparison::run(&args.comparison, async |running: &mut Running| {
        let mut measured = Measured { version: running.system.version(), cases: Vec::new() };
        for case in &cases {
            measured.cases.push(measure(running, case, args.rounds).await?);
        }
        Ok(measured)
    })
}

async fn measure(running: &Running, case: &Case, rounds: usize) -> Result<Handovers, Failure> {
    let client = running.client();
    let late = |_| Failure::new(format!("{}: no handover within {ROUND_MAX:?}", case.name));
    let mut counts = Counts::new();
    let mut holder = Candidate::spawn(running, case)?;
    let mut program = timeout(ROUND_MAX, holder.program()).await.map_err(late)??;
    for _ in 0..rounds {
        let round = async {
            let mut next = Candidate::spawn(running, case)?;
            while client.range(RangeRequest::prefix(format!("{}/", case.name))).await?.count < 2 {
                sleep(POLL).await;
            }
            sleep(SETTLE).await;
            let target = match case.target {
                Target::Program => Some(program),
                Target::Candidate => holder.pid(),
            };
            let started = Instant::now();
            target.map(|pid| kill_process(pid, Signal::TERM)).transpose().map_err(Failure::new)?;
            program = next.program().await?;
            counts.took(started.elapsed());
            holder.0.wait().await.map_err(Failure::new)?;
            holder = next;
            Ok::<_, Failure>(())
        };
        timeout(ROUND_MAX, round).await.map_err(late)??;
    }
    let [p50_ms, p90_ms, max_ms] = [0.5, 0.9, 1.0].map(|quantile| counts.latency_ms(quantile));
    Ok(Handovers { name: case.name, count: counts.latency_us.len(), p50_ms, p90_ms, max_ms })
}

impl Candidate {
    /// Starts a candidate that uses the leader of the cluster.
    fn spawn(running: &Running, case: &Case) -> Result<Self, Failure> {
        let endpoint = format!("--endpoints={}", running.endpoints[0]);
        let mut command = Command::new(&case.binary);
        command.args([case.subcommand, case.name, TTL, &endpoint]).args(PROGRAM).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let failed = |error| Failure::new(format!("cannot run {}: {error}", case.binary.display()));
        command.spawn().map(Self).map_err(failed)
    }

    /// Returns the process id, unless the process has ended.
    fn pid(&self) -> Option<Pid> {
        Pid::from_raw(self.0.id()?.cast_signed())
    }

    /// Waits until the program runs, and returns its process id.
    async fn program(&mut self) -> Result<Pid, Failure> {
        let output = self.0.stdout.take().expect("each candidate runs one program");
        let line = BufReader::new(output).lines().next_line().await.map_err(Failure::new)?;
        let pid = line.and_then(|line| Pid::from_raw(line.parse().ok()?));
        pid.ok_or_else(|| Failure::new("a candidate has ended without running its program"))
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        // Ignore the error: the processes have ended.
        let _ = self.pid().map(|pid| kill_process_group(pid, Signal::KILL));
    }
}

impl Outcome for Measured {
    fn table(results: &[Self]) -> Table {
        let mut table = Table::new([
            ("", Align::Left),
            ("", Align::Left),
            ("median, ms", Align::Right),
            ("p90, ms", Align::Right),
            ("slowest, ms", Align::Right),
        ]);
        for result in results {
            for case in &result.cases {
                let times = [case.p50_ms, case.p90_ms, case.max_ms].map(|ms| format!("{ms:.1}"));
                table.row([result.version.clone(), case.name.to_owned()].into_iter().chain(times));
            }
        }
        table
    }

    fn has_passed(&self) -> bool {
        true
    }
}
