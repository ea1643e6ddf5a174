//! Runs the fault phase of a plan, repairs everything, and checks that the cluster recovers within
//! a bounded time.

use core::time::Duration;
use std::collections::BTreeMap;

use kontiki_core::{Instant, NodeId};

use super::callers::Caller;
use super::checked::{AnyMachine, CheckedMachine, StateHashes, hash};
use super::run::{Report, Violation};
use super::simulator::{Layout, ROOT, Setup, Simulator};
use super::workload::{AnyWorkload, Request, nobody};
use super::{Action, Plan, minority};
use crate::cluster::faults::{RECOVERY_ELECTIONS_MAX, RECOVERY_ELECTIONS_WITHOUT_PRE_VOTE_MAX};

/// A simulator with a plan and with clients.
pub(super) struct PlanRun {
    pub(super) plan: Plan,
    pub(super) simulator: Simulator,
    pub(super) hashes: StateHashes,
    pub(super) workload: AnyWorkload,
    pub(super) callers: Vec<Caller>,
    scheduled: BTreeMap<(Instant, u64), Due>,
    pub(super) is_draining: bool,
    /// The figures so far, except those that the simulator counts.
    pub(super) report: Report,
}

/// An event outside of the nodes.
pub(super) enum Due {
    Action(Action),
    Client(usize),
    /// The call with this number arrives at a node.
    Request(u64, NodeId, Request),
    CallTimeout(u64),
}

impl PlanRun {
    /// Creates a run without clients, whose nodes have not started yet.
    pub(super) fn new(plan: Plan, make: Box<dyn Fn() -> AnyMachine>) -> Self {
        let hashes = StateHashes::default();
        let setup = Setup {
            settings: plan.settings.clone(),
            crash_ends_calls: false,
            checks_core: true,
            hashes: Some(hashes.clone()),
            ..Setup::new(Layout::Nodes, plan.nodes, plan.seed, Duration::ZERO)
        };
        let mut simulator = Simulator::new(setup, Box::new(move |_, _| make()));
        simulator.expendable = minority(&plan);
        Self {
            plan,
            simulator,
            hashes,
            workload: nobody(),
            callers: Vec::new(),
            scheduled: BTreeMap::new(),
            is_draining: false,
            report: Report::default(),
        }
    }

    pub(super) fn run_to_end(&mut self) -> Result<Report, String> {
        for (at, action) in self.plan.actions.clone() {
            self.schedule(Duration::from_millis(at), Due::Action(action));
        }
        self.callers.resize_with(self.workload.clients() as usize, Caller::default);
        (0..self.callers.len()).for_each(|client| self.schedule_client(client));
        let last = self.plan.actions.last().map_or(0, |(at, _)| *at);
        let fault_phase = Duration::from_millis(self.plan.settings.fault_phase_ms.max(last));
        self.run_until(fault_phase, |_| false)?;
        self.check_recovery()?;
        Ok(self.final_report())
    }

    pub(super) fn violation(&self, reason: String) -> Violation {
        Violation { reason, at: Duration::from_nanos(self.simulator.now.0) }
    }

    pub(super) fn schedule(&mut self, after: Duration, due: Due) {
        self.scheduled.insert((self.simulator.now + after, self.simulator.next_number()), due);
    }

    /// Runs until `done` returns true, for at most this long. Returns whether it did.
    fn run_until(&mut self, most: Duration, done: impl Fn(&Self) -> bool) -> Result<bool, String> {
        let limit = self.simulator.now + most;
        while !done(self) {
            let has_stepped = self.step(limit);
            self.answer_calls();
            self.simulator.check_violation()?;
            if !has_stepped {
                return Ok(done(self));
            }
        }
        Ok(true)
    }

    /// Handles the next event, unless it is later than `limit`. Those of the nodes come last among
    /// the events of one instant.
    fn step(&mut self, limit: Instant) -> bool {
        let until = self.simulator.next_due().map_or(limit, |at| at.min(limit));
        let Some(first) = self.scheduled.first_entry().filter(|first| first.key().0 <= until)
        else {
            return self.simulator.step(limit);
        };
        let ((at, _), due) = first.remove_entry();
        self.simulator.advance(at);
        self.simulator.figures.steps += 1;
        match due {
            Due::Action(action) => self.simulator.perform(action),
            Due::Client(client) => self.on_client(client),
            Due::Request(call, id, request) => self.on_request(call, id, request),
            Due::CallTimeout(call) => self.on_call_timeout(call),
        }
        true
    }

    /// Checks liveness after all faults are repaired: a leader commits within a few election
    /// timeouts, every call ends, and all replicas are equal. The cluster may stay without a leader
    /// if too many voters have lost their logs.
    fn check_recovery(&mut self) -> Result<(), String> {
        self.simulator.repair_all();
        self.answer_calls();
        if let Some(missing) = self.await_progress()? {
            if !self.simulator.may_have_no_leader() {
                return Err(format!("liveness: {missing}"));
            }
            self.report.has_lost_quorum = true;
        }
        for id in self.simulator.ids() {
            self.simulator.look(ROOT, id, CheckedMachine::compare).transpose()?;
        }
        self.report.client_summary =
            self.workload.verify().map_err(|reason| format!("clients: {reason}"))?;
        Ok(())
    }

    /// Waits until the repaired cluster has a leader, has ended every call and has caught up.
    /// Returns a description of the first step that times out.
    fn await_progress(&mut self) -> Result<Option<String>, String> {
        let timeout = Duration::from_secs(1);
        let elections = if self.plan.settings.pre_vote {
            RECOVERY_ELECTIONS_MAX
        } else {
            RECOVERY_ELECTIONS_WITHOUT_PRE_VOTE_MAX
        };
        let most = timeout * elections;
        let began = self.simulator.now;
        if !self.run_until(most, |run| run.simulator.committing_leader().is_some())? {
            return Ok(Some(format!(
                "no leader has committed {most:?} after all faults were repaired"
            )));
        }
        self.report.recovery = self.simulator.now.since(began);
        self.run_until(timeout * 4, |_| false)?;
        self.is_draining = true;
        let is_quiet = |run: &Self| {
            run.callers.iter().all(|caller| caller.awaited.is_none()) && run.open_calls() == 0
        };
        if !self.run_until(Duration::from_secs(120), is_quiet)? {
            let open = self.open_calls();
            return Ok(Some(format!("{open} calls have not ended after two minutes")));
        }
        self.run_until(timeout * 10, |run| run.simulator.have_caught_up().is_ok())?;
        Ok(self.simulator.have_caught_up().err())
    }

    /// Returns the number of calls that the nodes have not answered.
    fn open_calls(&self) -> usize {
        let replicas =
            self.simulator.nodes.keys().filter_map(|id| self.simulator.replica(ROOT, *id));
        replicas.map(|replica| replica.open.len()).sum()
    }

    fn final_report(&self) -> Report {
        let (figures, monitor) = (&self.simulator.figures, self.simulator.monitor(ROOT));
        let mut report = Report {
            time: Duration::from_nanos(self.simulator.now.0),
            steps: figures.steps,
            actions: figures.actions.clone(),
            restarts: figures.restarts,
            messages: figures.messages,
            committed: monitor.oracles.ledger().committed().0,
            elections: monitor.elections,
            compared: self.hashes.compared(),
            marks: monitor.marks.clone(),
            ..self.report.clone()
        };
        report.digest = hash(format!("{report:?}").as_bytes());
        report
    }
}
