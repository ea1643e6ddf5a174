//! Routes client calls to nodes, with a timeout, and checks that every call is answered exactly
//! once.

use core::time::Duration;

use kontiki_core::{Index, NodeId};
use kontiki_driver::{Applied, RequestResult, StateMachine};

use super::manual::SCRIPT;
use super::node::Waiter;
use super::workload::{CallOutcome, Request};
use super::{Cluster, NodeEvent, Scheduled};

/// The time a client waits for an answer.
const CALL_TIMEOUT: Duration = Duration::from_millis(2500);

/// The state of one client.
#[derive(Debug, Default)]
pub(super) struct Caller {
    /// The number of the newest attempt.
    tries: u64,
    is_waiting: bool,
    /// The node that received the last call, unless that call timed out.
    at: Option<NodeId>,
}

impl Caller {
    pub(super) fn is_busy(&self) -> bool {
        self.is_waiting
    }
}

impl<S: StateMachine> Cluster<S> {
    pub(super) fn begin_calls(&mut self) {
        for client in 0..self.callers.len() as u64 {
            let after = self.think_time();
            self.schedule(after, Scheduled::Client(client), None);
        }
    }

    fn think_time(&mut self) -> Duration {
        let most = Duration::from_millis(self.plan.settings.think_ms);
        self.dice.clients.within((Duration::from_millis(1), most.max(Duration::from_millis(1))))
    }

    /// Sends the next call of a client.
    pub(super) fn on_client(&mut self, client: u64) {
        let (now, is_draining) = (self.now, self.is_draining);
        let Some(request) =
            self.workload.next_request(client, now, is_draining, &mut self.dice.clients)
        else {
            if !is_draining {
                let after = self.think_time();
                self.schedule(after, Scheduled::Client(client), None);
            }
            return;
        };
        let id = self.choose_node(client);
        let caller = &mut self.callers[client as usize];
        caller.tries += 1;
        caller.is_waiting = true;
        caller.at = Some(id);
        let attempt = caller.tries;
        self.schedule(CALL_TIMEOUT, Scheduled::CallTimeout(client, attempt), None);
        let latency = self.request_latency();
        self.schedule(
            latency,
            Scheduled::Node(id, NodeEvent::Request(client, attempt, request)),
            None,
        );
    }

    fn choose_node(&mut self, client: u64) -> NodeId {
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        let random = self.dice.clients.pick(&ids);
        let known = self.callers[client as usize].at;
        match self.dice.clients.below(10) {
            0..6 => self.leader().unwrap_or(random),
            6..8 => known.unwrap_or(random),
            _ => random,
        }
    }

    fn request_latency(&mut self) -> Duration {
        self.dice.clients.within((Duration::ZERO, Duration::from_millis(2)))
    }

    /// Handles a call that has arrived at a node.
    pub(super) fn on_request(&mut self, id: NodeId, client: u64, attempt: u64, request: Request) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let (local, run) = (node.clock.local(now), node.run);
        let Some(running) = &mut node.running else {
            return self.refuse_call(client, attempt);
        };
        self.open.insert((client, attempt), (id, run));
        let mut work = Default::default();
        match request {
            Request::Propose(bytes) => {
                let mut proposals = vec![(bytes, (client, attempt))];
                running.driver.propose(local, &mut proposals, &mut work);
            }
            Request::Read { lease } => {
                let kind = if lease {
                    kontiki_driver::ReadKind::Leased
                } else {
                    kontiki_driver::ReadKind::Confirmed
                };
                running.driver.read(local, kind, &mut vec![(client, attempt)], &mut work);
            }
        }
        self.dispatch(id, work);
    }

    /// Refuses a call because the node is down. The client may have timed out already.
    pub(super) fn refuse_call(&mut self, client: u64, attempt: u64) {
        let caller = &self.callers[client as usize];
        if caller.is_waiting && caller.tries == attempt {
            self.end_call(client, CallOutcome::Refused);
        }
    }

    /// Handles the timeout of a call.
    pub(super) fn on_call_timeout(&mut self, client: u64, attempt: u64) {
        let caller = &mut self.callers[client as usize];
        if caller.is_waiting && caller.tries == attempt {
            caller.at = None;
            self.end_call(client, CallOutcome::Unknown);
        }
    }

    /// Answers a proposal. `applied` is `None` if the response of the state machine was lost.
    pub(super) fn answer_applied(&mut self, waiter: Waiter, applied: Option<Applied<S::Response>>) {
        if waiter.0 == SCRIPT {
            return self.end_submission(waiter, applied.ok_or(RequestResult::Unknown));
        }
        if !self.close_attempt(waiter) {
            return;
        }
        self.figures.answered += u64::from(applied.is_some());
        match applied {
            Some(applied) => self.end_call(waiter.0, CallOutcome::Applied(applied.response)),
            None => self.end_call(waiter.0, CallOutcome::Unknown),
        }
    }

    /// Answers a call that was not applied by the state machine.
    pub(super) fn answer_end(&mut self, waiter: Waiter, result: RequestResult) {
        if waiter.0 == SCRIPT {
            return self.end_submission(waiter, Err(result));
        }
        let at = self.open.get(&waiter).map(|(id, _)| *id);
        if !self.close_attempt(waiter) {
            return;
        }
        match result {
            RequestResult::Readable { index, until } => self.read(waiter.0, at, index, until),
            RequestResult::Refused(_) | RequestResult::Superseded | RequestResult::Stopped => {
                if matches!(result, RequestResult::Refused(kontiki_core::Refusal::NotLeader { .. }))
                {
                    self.mark(super::Mark::CallRefused);
                }
                self.end_call(waiter.0, CallOutcome::Refused);
            }
            RequestResult::Unknown
            | RequestResult::Changed(_)
            | RequestResult::Transferred(_)
            | RequestResult::Snapshot(_) => {
                self.end_call(waiter.0, CallOutcome::Unknown);
            }
        }
    }

    fn read(
        &mut self,
        client: u64,
        at: Option<NodeId>,
        index: Index,
        until: Option<kontiki_core::Instant>,
    ) {
        self.figures.reads += 1;
        let node = at.and_then(|id| self.nodes.get(&id));
        let Some(node) = node else { return };
        let local = node.clock.local(self.now);
        let Some(running) = &node.running else { return };
        if until.is_some_and(|until| local >= until) {
            return self.end_call(client, CallOutcome::Refused); // The lease has expired.
        }
        let (workload, now) = (&mut self.workload, self.now);
        let state = running.applier.look(|checked| {
            workload.on_outcome(client, now, CallOutcome::Readable(checked.machine()));
            StateMachine::applied(checked)
        });
        if state < index {
            let reason = format!("read served at applied index {state}, but it needs {index}");
            self.report_violation(reason);
        }
        self.schedule_next_call(client);
    }

    /// Closes the attempt and returns whether the client still waits for it. Each attempt must end
    /// exactly once.
    fn close_attempt(&mut self, waiter: Waiter) -> bool {
        let (client, attempt) = waiter;
        let caller = &self.callers[client as usize];
        let is_awaited = caller.is_waiting && caller.tries == attempt;
        if self.open.remove(&waiter).is_none() && !is_awaited {
            self.report_violation(format!("client {client} got two answers to attempt {attempt}"));
        }
        is_awaited
    }

    fn end_call(&mut self, client: u64, end: CallOutcome<'_, S>) {
        self.workload.on_outcome(client, self.now, end);
        self.schedule_next_call(client);
    }

    fn schedule_next_call(&mut self, client: u64) {
        self.callers[client as usize].is_waiting = false;
        for mark in self.workload.take_marks() {
            self.mark(mark);
        }
        let after = self.think_time();
        self.schedule(after, Scheduled::Client(client), None);
    }

    /// Drops the open calls of a node whose process has died. Only a script learns of that.
    pub(super) fn forget_calls(&mut self, id: NodeId) {
        let lost = self.open.extract_if(.., |_, (at, _)| *at == id);
        let of_script = lost.filter(|((client, _), _)| *client == SCRIPT);
        self.ended.extend(of_script.map(|((_, number), _)| (number, Err(RequestResult::Unknown))));
    }
}
