//! The clients of a plan. Each sends one call at a time to some node, and waits with a timeout.

use core::time::Duration;

use kontiki_core::{Index, Instant, NodeId, Refusal};
use kontiki_driver::{ReadKind, RequestResult, StateMachine as _};

use super::checked::CheckedMachine;
use super::phases::{Due, PlanRun};
use super::replica::Submission;
use super::simulator::ROOT;
use super::workload::{CallOutcome, Request};
use super::{Dice, Mark};

/// The time a client waits for an answer.
const CALL_TIMEOUT: Duration = Duration::from_millis(2500);

/// The state of one client.
#[derive(Debug, Default)]
pub(super) struct Caller {
    /// The number of the call for which the client waits.
    pub(super) awaited: Option<u64>,
    /// The node that received the last call, unless that call timed out.
    at: Option<NodeId>,
    /// The run of that node, once the call has arrived. A later run has granted no read.
    run: Option<u64>,
}

impl PlanRun {
    pub(super) fn schedule_client(&mut self, client: usize) {
        let least = Duration::from_millis(1);
        let most = Duration::from_millis(self.plan.settings.think_ms);
        let after = self.dice().within((least, most));
        self.schedule(after, Due::Client(client));
    }

    /// Sends the next call of a client.
    pub(super) fn on_client(&mut self, client: usize) {
        let (now, dice) = (self.simulator.now, &mut self.simulator.dice.clients);
        let Some(request) = self.workload.next_request(client as u64, now, self.is_draining, dice)
        else {
            if !self.is_draining {
                self.schedule_client(client);
            }
            return;
        };
        let (id, call) = (self.choose_node(client), self.simulator.next_number());
        self.callers[client] = Caller { awaited: Some(call), at: Some(id), run: None };
        self.schedule(CALL_TIMEOUT, Due::CallTimeout(call));
        let latency = self.dice().within((Duration::ZERO, Duration::from_millis(2)));
        self.schedule(latency, Due::Request(call, id, request));
    }

    /// Handles a call that has arrived at a node.
    pub(super) fn on_request(&mut self, call: u64, id: NodeId, request: Request) {
        let submission = match request {
            Request::Propose(bytes) => Submission::Propose(bytes),
            Request::Read { lease: true } => Submission::Read(ReadKind::Leased),
            Request::Read { lease: false } => Submission::Read(ReadKind::Confirmed),
        };
        if let Some(client) = self.client_of(call) {
            self.callers[client].run = self.simulator.run(ROOT, id).map(|(run, _)| run);
        }
        if self.simulator.is_running(id) {
            self.simulator.submit(ROOT, id, call, submission);
        } else if let Some(client) = self.client_of(call) {
            self.end_call(client, CallOutcome::Refused);
        }
    }

    pub(super) fn on_call_timeout(&mut self, call: u64) {
        if let Some(client) = self.client_of(call) {
            self.callers[client].at = None;
            self.end_call(client, CallOutcome::Unknown);
        }
    }

    /// Passes the results of the calls that have ended to the clients that still wait for them.
    pub(super) fn answer_calls(&mut self) {
        for (call, result) in self.simulator.take_ended(ROOT) {
            let Some(client) = self.client_of(call) else { continue };
            match result {
                Ok(applied) => {
                    self.report.answered += 1;
                    self.end_call(client, CallOutcome::Applied(applied.response));
                }
                Err(RequestResult::Readable { index, until }) => self.read(client, index, until),
                Err(RequestResult::Refused(Refusal::NotLeader { .. })) => {
                    self.simulator.mark(Mark::CallRefused);
                    self.end_call(client, CallOutcome::Refused);
                }
                Err(
                    RequestResult::Refused(_) | RequestResult::Superseded | RequestResult::Stopped,
                ) => self.end_call(client, CallOutcome::Refused),
                Err(_) => self.end_call(client, CallOutcome::Unknown),
            }
        }
    }

    fn read(&mut self, client: usize, index: Index, until: Option<Instant>) {
        self.report.reads += 1;
        let id = self.callers[client].at.expect("a client that waits has a node");
        let is_valid = |(run, local): &(u64, Instant)| {
            self.callers[client].run == Some(*run) && until.is_none_or(|until| *local < until)
        };
        if self.simulator.run(ROOT, id).filter(is_valid).is_none() {
            // The node has stopped, or the lease has expired.
            return self.end_call(client, CallOutcome::Refused);
        }
        let now = self.simulator.now;
        let applied = self.simulator.look(ROOT, id, |machine| {
            self.workload.on_outcome(client as u64, now, CallOutcome::Readable(machine));
            machine.applied()
        });
        if let Some(applied) = applied.filter(|applied| *applied < index) {
            let reason = format!("read served at applied index {applied}, but it needs {index}");
            self.simulator.report_violation(ROOT, reason);
        }
        self.on_call_ended(client);
    }

    fn end_call(&mut self, client: usize, end: CallOutcome<'_, CheckedMachine>) {
        self.workload.on_outcome(client as u64, self.simulator.now, end);
        self.on_call_ended(client);
    }

    fn on_call_ended(&mut self, client: usize) {
        self.callers[client].awaited = None;
        for mark in self.workload.take_marks() {
            self.simulator.mark(mark);
        }
        self.schedule_client(client);
    }

    /// Returns the client that waits for a call. It may have timed out already.
    fn client_of(&self, call: u64) -> Option<usize> {
        self.callers.iter().position(|caller| caller.awaited == Some(call))
    }

    fn choose_node(&mut self, client: usize) -> NodeId {
        let ids = self.simulator.ids();
        let random = self.dice().pick(&ids);
        match self.dice().below(10) {
            0..6 => self.simulator.leader(ROOT).map_or(random, |leader| leader.id()),
            6..8 => self.callers[client].at.unwrap_or(random),
            _ => random,
        }
    }

    fn dice(&mut self) -> &mut Dice {
        &mut self.simulator.dice.clients
    }
}
