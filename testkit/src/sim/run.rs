//! Runs a plan and reports the result.

use core::time::Duration;
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};

use kontiki_driver::trace::Sink;

use super::machine::{Lists, SessionLists};
use super::phases::PlanRun;
use super::simulator::ROOT;
use super::workload::{ListClients, ListMachine};
use super::{Cluster, Marks, Plan};
use crate::panics;

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The virtual time that has passed.
    pub time: Duration,
    /// The number of simulated events.
    pub steps: u64,
    /// A hash of this report. Equal seeds give equal digests.
    pub digest: u64,
    /// The number of actions by kind.
    pub actions: BTreeMap<&'static str, u64>,
    /// The number of node restarts.
    pub restarts: u64,
    /// The number of delivered messages.
    pub messages: u64,
    /// The number of committed entries.
    pub committed: u64,
    /// The number of elected leaders.
    pub elections: u64,
    /// The number of answered commands.
    pub answered: u64,
    /// The number of answered reads.
    pub reads: u64,
    /// The number of compared state machine states.
    pub compared: u64,
    /// The time from the end of the fault phase until a leader commits.
    pub recovery: Duration,
    /// Too many logs were damaged to elect a leader.
    pub has_lost_quorum: bool,
    /// The coverage marks that were reached.
    pub marks: Marks,
    /// A summary of the calls that clients made.
    pub client_summary: String,
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant and how it was violated.
    pub reason: String,
    /// The virtual time of the violation.
    pub at: Duration,
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "after {:.3}s: {}", self.at.as_secs_f64(), self.reason)
    }
}

impl std::error::Error for Violation {}

/// Runs a plan on a cluster of list state machines.
///
/// # Errors
/// Returns the first violation that an oracle, the core or the client history reports.
pub fn run(plan: &Plan) -> Result<Report, Violation> {
    let (result, _) = run_plan(plan, false, None);
    result
}

/// Runs a plan and also returns a readable timeline.
pub fn run_with_timeline(plan: &Plan) -> (Result<Report, Violation>, Vec<String>) {
    run_plan(plan, true, None)
}

/// Runs a plan, returns a readable timeline and records every step of every node in `sink`.
pub fn run_recorded(plan: &Plan, sink: Sink) -> (Result<Report, Violation>, Vec<String>) {
    run_plan(plan, true, Some(sink))
}

fn run_plan(
    plan: &Plan,
    with_timeline: bool,
    sink: Option<Sink>,
) -> (Result<Report, Violation>, Vec<String>) {
    let ballast = plan.settings.ballast;
    let mut run = if plan.settings.sessions {
        on_lists(plan, move || SessionLists::new(ballast))
    } else {
        on_lists(plan, move || Lists::new(ballast))
    };
    run.simulator.monitor(ROOT).timeline = with_timeline.then(Vec::new);
    run.simulator.start_founders();
    if let Some(sink) = sink {
        run.simulator.record(sink, None);
    }
    let result = panics::catch(|| run.run_to_end()).flatten();
    let result = result.map_err(|reason| run.violation(reason));
    let mut timeline = run.simulator.monitor(ROOT).timeline.take().unwrap_or_default();
    if let Err(Violation { reason, at }) = &result {
        timeline.push(format!("{:>9.3}s  VIOLATION: {reason}", at.as_secs_f64()));
    }
    // After a panic, dropping the cluster may panic again.
    let _ = panic::catch_unwind(AssertUnwindSafe(|| drop(run)));
    (result, timeline)
}

fn on_lists<S: ListMachine>(plan: &Plan, make: impl Fn() -> S + 'static) -> PlanRun {
    Cluster::with_plan(plan.clone(), make, |settings| Box::new(ListClients::new(settings))).run
}
