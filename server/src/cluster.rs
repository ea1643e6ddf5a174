//! The command `kontiki cluster`: runs a cluster of node processes on this machine until Ctrl-C.
//!
//! ```text
//! supervisor ──spawns──▶ kontiki serve --name node1 …   one task each (node.rs)
//!     ▲  │                    ▲
//!     │  └──Maintenance.Status┘  five times a second (leader.rs)
//!     └── events: exits, restarts, leader changes
//! ```
//! Each node is an ordinary `kontiki serve` process. The supervisor restarts a node that was killed
//! by a signal, after a pause. It does not restart a node that exits by itself, because the same
//! error would occur again.

mod leader;
mod node;
mod plan;
pub mod process;
mod security;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::cli::{Failure, block_on, seconds, stop_requested};
use leader::LeaderEvent;
use node::NodeEvent;
pub use plan::{NodePlan, Plan};

/// Prints a line to standard output. Unlike `println!`, it does not panic when the pipe is closed
/// (`| head`, or a `tee` that Ctrl-C has ended), so the cluster keeps running.
macro_rules! print_line {
    ($($text:tt)*) => {{
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}

/// The capacity of the event queue. When it is full, the node tasks wait.
const EVENTS_MAX: usize = 64;

#[derive(Args)]
pub(crate) struct ClusterArgs {
    /// Number of nodes [default: 3, or that of the existing cluster]
    #[arg(long, value_name = "N")]
    nodes: Option<usize>,
    /// Directory for the data and the log files of all nodes
    #[arg(long, value_name = "DIR", default_value = "kontiki-cluster")]
    data_dir: PathBuf,
    /// First client port: 2379 selects 2379, 22379, 32379 …, and the peer port after each [default:
    /// 2379, or that of the existing cluster]
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
    /// Delay before a killed node is restarted, in seconds
    #[arg(long, value_name = "S", default_value = "2", value_parser = seconds)]
    restart_after: Duration,
    /// Do not restart killed nodes
    #[arg(long)]
    no_restart: bool,
    /// Directory for consensus traces, one file of JSON lines per node [default: disabled]
    #[arg(long, value_name = "DIR")]
    trace: Option<PathBuf>,
    #[command(flatten)]
    pass: PassThrough,
}

/// Flags that are passed on to every node.
#[derive(Args, Clone, Debug, Default)]
pub struct PassThrough {
    /// Interval between heartbeats of the leader, in milliseconds [default: 100]
    #[arg(long, env = "KONTIKI_HEARTBEAT_INTERVAL", value_name = "MS")]
    pub heartbeat_interval: Option<u64>,
    /// Time without a leader before a node starts an election, in milliseconds [default: 1000]
    #[arg(long, env = "KONTIKI_ELECTION_TIMEOUT", value_name = "MS")]
    pub election_timeout: Option<u64>,
    /// Number of applied entries between snapshots [default: 100000]
    #[arg(long, env = "KONTIKI_SNAPSHOT_COUNT", value_name = "N")]
    pub snapshot_count: Option<u64>,
    /// Secure the cluster with certificates, which are made in DIR/certs
    #[arg(long)]
    pub tls: bool,
    /// Log level or filter of the nodes [default: info]
    #[arg(long, env = "KONTIKI_LOG_LEVEL", value_name = "FILTER")]
    pub log_level: Option<String>,
}

pub(crate) fn run(args: ClusterArgs) -> Result<ExitCode, Failure> {
    let plan = Plan::open(&args.data_dir, args.nodes, args.base_port, &args.pass)?
        .with_trace(args.trace.as_deref())?;
    plan.check_ports()?;
    plan.save()?;
    let restart = (!args.no_restart).then_some(args.restart_after);
    block_on(supervise(plan, restart))??;
    Ok(ExitCode::SUCCESS)
}

async fn supervise(plan: Plan, restart: Option<Duration>) -> Result<(), Failure> {
    let began = Instant::now();
    let (stop, stopping) = watch::channel(false);
    let (events, mut received) = mpsc::channel(EVENTS_MAX);
    announce(&plan);
    let mut nodes = JoinSet::new();
    for at in 0..plan.nodes.len() {
        let (events, stopping) = (events.clone(), stopping.clone());
        nodes.spawn(node::supervise(at, plan.program(at)?, restart, events, stopping));
    }
    drop(events);
    let mut leaders = leader::watch(&plan)?;
    let mut supervisor = Supervisor { pids: vec![None; plan.nodes.len()], plan, is_ready: false };

    let mut outcome = Ok(());
    let mut stop_signal = std::pin::pin!(stop_requested());
    loop {
        tokio::select! {
            () = &mut stop_signal => break,
            event = received.recv() => match event {
                Some(event) => outcome = supervisor.on_node_event(event),
                None => outcome = Err(Failure::new("all nodes have stopped")),
            },
            Some(event) = leaders.recv() => supervisor.on_leader_event(event, began),
        }
        if outcome.is_err() {
            break;
        }
    }
    print_line!("stopping");
    // Ignore the error: all node tasks have already ended.
    let _ = stop.send(true);
    let ended = async {
        while let Some(event) = received.recv().await {
            supervisor.on_node_stopping(&event);
        }
        while nodes.join_next().await.is_some() {}
    };
    tokio::select! {
        () = ended => print_line!("stopped"),
        // On a second signal, dropping the tasks kills the nodes.
        () = stop_requested() => print_line!("killed"),
    }
    outcome
}

fn announce(plan: &Plan) {
    let origin = if plan.is_new { "a new cluster" } else { "the cluster" };
    print_line!("{origin} of {} in {}", plan.nodes.len(), plan.dir.display());
    for node in &plan.nodes {
        print_line!(
            "  {}  client {}  peer {}  log {}",
            node.name,
            plan.client_url(node),
            plan.peer_url(node),
            node.log.display()
        );
    }
    print_line!("endpoints: {}", plan.endpoints().join(","));
    print_line!("status page: {}/ui", plan.client_url(&plan.nodes[0]));
    if plan.has_tls {
        let (url, flags) = (plan.client_url(&plan.nodes[0]), plan.client_flags());
        print_line!("connect with:");
        for command in ["kontiki", "etcdctl"] {
            print_line!("  {command} get greeting --endpoints={url} {flags}");
        }
    }
    if plan.nodes.len().is_multiple_of(2) {
        let odd = plan.nodes.len() - 1;
        print_line!("note: {} nodes tolerate no more failures than {odd}", plan.nodes.len());
    }
}

/// The state that the messages of the supervisor need.
struct Supervisor {
    plan: Plan,
    /// The process id of each running node.
    pids: Vec<Option<u32>>,
    /// Whether all nodes have known a leader at least once.
    is_ready: bool,
}

impl Supervisor {
    fn on_node_event(&mut self, event: NodeEvent) -> Result<(), Failure> {
        match event {
            NodeEvent::Started { at, pid, is_restart } => {
                self.pids[at] = Some(pid);
                if is_restart {
                    print_line!("{}: restarted (pid {pid})", self.plan.nodes[at].name);
                }
                Ok(())
            }
            NodeEvent::Exited { at, how, restart } => {
                self.pids[at] = None;
                self.on_exit(at, &how, restart)
            }
            NodeEvent::Failed { at, reason } => {
                Err(Failure::new(format!("{}: {reason}", self.plan.nodes[at].name)))
            }
        }
    }

    fn on_exit(&self, at: usize, how: &str, restart: Option<Duration>) -> Result<(), Failure> {
        let node = &self.plan.nodes[at];
        let (name, log) = (&node.name, node.log.display());
        if let Some(pause) = restart {
            print_line!("{name}: {how}; restarting in {:.0} s", pause.as_secs_f64());
            return Ok(());
        }
        let last = process::last_lines(&node.log, 4);
        if !self.is_ready {
            return Err(Failure::new(format!(
                "{name}: {how} before the cluster was ready; last lines of {log}:\n{last}"
            )));
        }
        print_line!("{name}: {how}; last lines of {log}:\n{last}");
        let program = self.plan.program(at)?;
        print_line!("restart it with:\n  {}", program.command_line());
        Ok(())
    }

    /// Reports nodes that did not exit cleanly during shutdown.
    fn on_node_stopping(&self, event: &NodeEvent) {
        if let NodeEvent::Exited { at, how, .. } = event
            && how != process::CLEAN_EXIT
        {
            print_line!("{}: {how}", self.plan.nodes[*at].name);
        }
    }

    fn on_leader_event(&mut self, event: LeaderEvent, began: Instant) {
        match event {
            LeaderEvent::Ready => {
                self.is_ready = true;
                print_line!(
                    "ready after {:.1} s; press Ctrl-C to stop",
                    began.elapsed().as_secs_f64()
                );
            }
            LeaderEvent::NoLeader => print_line!("leader: none"),
            LeaderEvent::Elected { id, term } => {
                let at = self.plan.member_ids.iter().position(|&member| member == id);
                match at.map(|at| (&self.plan.nodes[at].name, self.pids[at])) {
                    Some((name, Some(pid))) => {
                        print_line!("leader: {name} (term {term}, pid {pid})")
                    }
                    Some((name, None)) => print_line!("leader: {name} (term {term})"),
                    None => print_line!("leader: {id:x} (term {term})"),
                }
            }
        }
    }
}
