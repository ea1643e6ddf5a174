//! Runs a cluster event by event, for programs that show what happens in it.

use core::time::Duration;
use std::marker::PhantomData;

use bytes::Bytes;
use kontiki_core::{AdminRequest, Config, Envelope, Instant, NodeId, Raft};
use kontiki_driver::trace::Sink;
use kontiki_driver::{Applied, ReadKind, RequestResult, StateMachine};

use super::checked::{StateHashes, erase, typed_response};
use super::replica::Ended;
use super::{Action, Layout, ROOT, Setup, Simulator, Submission};
use crate::panics;

/// The number of election timeouts for which a caller waits.
const CALL_ELECTIONS: u32 = 7;

/// A cluster without a plan and without clients. The caller injects the faults and the requests,
/// and may look at the nodes after each event. The rules of Raft are checked as in any other run.
pub struct Stepper<S: StateMachine>(Simulator, PhantomData<fn() -> S>);

impl<S: StateMachine> Stepper<S> {
    /// Starts the nodes 1 to `nodes`, each with `config` and its own id, and records them in `sink`.
    /// A message takes between four fifths of `latency_ms` and all of it.
    ///
    /// # Panics
    /// `nodes` is zero.
    pub fn new(
        nodes: u64,
        seed: u64,
        config: Config,
        latency_ms: u64,
        sink: Sink,
        make: impl Fn() -> S + 'static,
    ) -> Self {
        let call_timeout = config.election_timeout * CALL_ELECTIONS;
        let mut setup = Setup::new(Layout::Nodes, nodes, seed, call_timeout);
        setup.settings.latency_us = latency_ms * 1000;
        setup.latency_min = Duration::from_micros(latency_ms * 800);
        setup.checks_core = config.check_invariants;
        setup.config = Some(config);
        setup.hashes = Some(StateHashes::default());
        let mut simulator = Simulator::new(setup, Box::new(move |_, _| erase(make())));
        simulator.record(sink, None);
        simulator.start_founders();
        Self(simulator, PhantomData)
    }

    /// Returns the virtual time.
    pub fn now(&self) -> Instant {
        self.0.now
    }

    /// Handles the next event. If none is due by `limit`, advances the time to it and returns
    /// `false`.
    ///
    /// # Errors
    /// A rule is violated. The cluster must not be used afterwards.
    pub fn step(&mut self, limit: Instant) -> Result<bool, String> {
        let has_stepped = panics::catch(|| self.0.step(limit))?;
        self.0.check_violation().map(|()| has_stepped)
    }

    /// Injects a fault, or repairs one. [`Action::Campaign`] moves the node's clock to its
    /// [`deadline`](Self::deadline), also if its driver has an earlier timer.
    pub fn perform(&mut self, action: Action) {
        let Action::Campaign(id) = action else { return self.0.perform(action) };
        if let Some(due) = self.deadline(id) {
            self.0.skip(id, due.since(self.0.now));
        }
    }

    /// Loses the future messages for which `loses` returns true. It sees all messages in the order
    /// in which they are sent. Until a lost message would have arrived, the run is unchanged.
    pub fn lose_if(&mut self, loses: impl FnMut(&Envelope) -> bool + 'static) {
        self.0.links.loses = Box::new(loses);
    }

    /// Proposes a command once. `number` identifies the request in [`take_ended`](Self::take_ended).
    pub fn propose(&mut self, id: NodeId, number: u64, command: Bytes) {
        self.submit(id, number, Submission::Propose(command));
    }

    /// Requests a linearizable read.
    pub fn read(&mut self, id: NodeId, number: u64) {
        self.submit(id, number, Submission::Read(ReadKind::Confirmed));
    }

    /// Requests a membership change or a leadership transfer.
    pub fn admin(&mut self, id: NodeId, number: u64, request: AdminRequest) {
        self.submit(id, number, Submission::Admin(request));
    }

    /// Returns the requests that have ended since the last call, each with its number, and with its
    /// response or any other result.
    pub fn take_ended(&mut self) -> Vec<Ended<S::Response>> {
        let typed = |Applied { index, response }| Applied {
            index,
            response: typed_response::<S>(response),
        };
        let ended = self.0.take_ended(ROOT).into_iter();
        ended.map(|(number, result)| (number, result.map(typed))).collect()
    }

    /// Returns the core of a node whose process exists.
    pub fn raft(&self, id: NodeId) -> Option<&Raft> {
        self.0.raft(ROOT, id)
    }

    /// Looks at the state machine of a node whose process exists.
    pub fn look<T>(&self, id: NodeId, look: impl FnOnce(&S) -> T) -> Option<T> {
        self.0.look(ROOT, id, |machine| look(machine.typed()))
    }

    /// Returns whether the node runs and is not paused.
    pub fn is_up(&self, id: NodeId) -> bool {
        self.0.is_up(id)
    }

    /// Returns the virtual time at which the timer of a node's core is due.
    pub fn deadline(&self, id: NodeId) -> Option<Instant> {
        let deadline = self.raft(id)?.deadline()?;
        Some(self.0.nodes[&id].clock.global(deadline))
    }

    fn submit(&mut self, id: NodeId, number: u64, submission: Submission) {
        if self.0.is_running(id) {
            self.0.submit(ROOT, id, number, submission);
        } else {
            self.0.groups[ROOT].ended.push((number, Err(RequestResult::Stopped)));
        }
    }
}
