//! Oracles panic at the first step that violates a safety property. Each property has a file of its
//! own, and all of them share the [`Ledger`]. Oracles see only cores, logs and effects, so they
//! serve both the in-memory cluster and the simulator of whole nodes.

mod bounded_requests;
pub(crate) mod configurations;
mod durable_promises;
mod election_safety;
mod leader_completeness;
mod leases;
mod ledger;
mod linearizable_reads;
mod log_matching;
mod monotone;
mod one_vote;
mod state_machine_safety;

use std::collections::BTreeMap;

use bytes::Bytes;
use kontiki_core::{Effect, Index, Instant, Membership, NodeId, Raft, Requests, Snapshot};

pub use bounded_requests::Ending;
pub use ledger::Ledger;

use crate::cluster::Image;

/// The state of a node outside its core.
pub(crate) trait NodeView {
    /// Returns the number of starts.
    fn run(&self) -> u64;
    /// Returns everything that was written, durable or not.
    fn live(&self) -> &Image;
    /// Returns the contents that survive a crash.
    fn durable(&self) -> &Image;
    /// Returns the durable contents of the previous disk, if the disk was replaced.
    fn lost(&self) -> Option<&Image> {
        None
    }
    /// Returns the last entry that the state machine was told to apply.
    fn applied(&self) -> Index;
    /// Converts true time to the node's time.
    fn local(&self, clock: Instant) -> Instant;
    /// Converts the node's time to true time.
    fn global(&self, local: Instant) -> Instant;
}

/// One step of a node: the effects that its core has returned, before any of them is executed.
pub(crate) struct Step<'a, M> {
    pub(crate) id: NodeId,
    /// The true time.
    pub(crate) now: Instant,
    pub(crate) raft: &'a Raft,
    pub(crate) members: &'a BTreeMap<NodeId, M>,
    pub(crate) effects: &'a [Effect],
}

impl<'a, M> Step<'a, M> {
    fn member(&self) -> &'a M {
        &self.members[&self.id]
    }
}

/// Returns whether `agrees` holds for a majority of the voters, and in a joint configuration for a
/// majority of both. This does not use the core's own count, which is under test.
fn has_quorum(membership: &Membership, agrees: impl Fn(NodeId) -> bool) -> bool {
    let most = |voters: Vec<NodeId>| {
        2 * voters.iter().filter(|voter| agrees(**voter)).count() > voters.len()
    };
    let outgoing: Vec<NodeId> = membership.outgoing().collect();
    most(membership.voters().collect()) && (outgoing.is_empty() || most(outgoing))
}

/// All oracles. They keep their state across crashes, because a promise binds a node for ever.
#[derive(Clone, Debug)]
pub struct Oracles {
    ledger: Ledger,
    election_safety: election_safety::Oracle,
    log_matching: log_matching::Oracle,
    configurations: configurations::Oracle,
    leader_completeness: leader_completeness::Oracle,
    state_machine_safety: state_machine_safety::Oracle,
    monotone: monotone::Oracle,
    one_vote: one_vote::Oracle,
    durable_promises: durable_promises::Oracle,
    bounded_requests: bounded_requests::Oracle,
    linearizable_reads: linearizable_reads::Oracle,
    leases: leases::Oracle,
}

impl Oracles {
    pub(crate) fn new(founders: Membership) -> Self {
        Self {
            ledger: Ledger::new(founders),
            election_safety: Default::default(),
            log_matching: Default::default(),
            configurations: Default::default(),
            leader_completeness: Default::default(),
            state_machine_safety: Default::default(),
            monotone: Default::default(),
            one_vote: Default::default(),
            durable_promises: Default::default(),
            bounded_requests: Default::default(),
            linearizable_reads: Default::default(),
            leases: Default::default(),
        }
    }

    /// Accepts repeated payloads, for callers that retry requests with an unknown outcome.
    pub(crate) fn allow_repetitions(&mut self) {
        self.bounded_requests.allow_repetitions();
    }

    /// Returns the ledger of all entries that were written and committed.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub(crate) fn observe(&mut self, step: &Step<'_, impl NodeView>) {
        self.log_matching.observe(&mut self.ledger, step);
        self.configurations.observe(step);
        self.monotone.observe(step);
        self.election_safety.observe(step);
        self.one_vote.observe(step);
        self.durable_promises.observe(&self.ledger, step);
        self.state_machine_safety.observe_commit(&mut self.ledger, step);
        self.leader_completeness.observe(&self.ledger, step);
        self.state_machine_safety.observe_apply(&self.ledger, step);
        self.bounded_requests.observe(&self.ledger, step);
        self.linearizable_reads.observe(step);
        self.leases.observe(&self.ledger, step);
    }

    /// Checks a node after its effects were executed.
    pub(crate) fn after(&self, id: NodeId, raft: &Raft, member: &impl NodeView) {
        self.configurations.after(id, raft, member);
    }

    /// Checks a snapshot that a node has taken.
    pub(crate) fn on_snapshot(&self, id: NodeId, snapshot: &Snapshot) {
        self.configurations.on_snapshot(&self.ledger, id, snapshot);
    }

    /// Registers the entries of an initial disk image.
    pub(crate) fn on_image(&mut self, entries: &[kontiki_core::Entry]) {
        self.log_matching.on_image(&mut self.ledger, entries);
    }

    pub(crate) fn on_start(&mut self, id: NodeId, raft: &Raft, member: &impl NodeView) {
        self.monotone.on_start(id, raft, member);
    }

    /// Handles the replacement of a node's disk.
    pub(crate) fn on_new_disk(&mut self, id: NodeId) {
        self.one_vote.on_new_disk(id);
    }

    /// Handles the restore of a node's disk from an old copy.
    pub(crate) fn on_restore(&mut self, id: NodeId) {
        self.one_vote.on_restore(id);
    }

    pub(crate) fn on_crash(&mut self, id: NodeId) {
        self.bounded_requests.on_crash(id);
        self.linearizable_reads.on_crash(id);
    }

    pub(crate) fn on_propose(&mut self, id: NodeId, now: Instant, at: Requests, what: &[Bytes]) {
        self.bounded_requests.on_propose(id, now, at, what);
    }

    pub(crate) fn on_read(&mut self, id: NodeId, now: Instant, requests: Requests) {
        self.bounded_requests.on_read(id, now, requests);
        self.linearizable_reads.on_read(id, requests, self.ledger.committed());
    }

    pub(crate) fn on_change(&mut self, id: NodeId, now: Instant, requests: Requests) {
        self.bounded_requests.on_change(id, now, requests);
    }

    pub(crate) fn on_transfer(&mut self, id: NodeId, now: Instant, requests: Requests) {
        self.bounded_requests.on_transfer(id, now, requests);
    }

    /// Returns the number of lease reads.
    pub fn lease_reads(&self) -> u64 {
        self.leases.served()
    }

    /// Returns the number of installed snapshots.
    pub fn installed(&self) -> u64 {
        self.state_machine_safety.installed()
    }

    /// Returns the open requests and the outcome counts.
    pub fn requests(&self) -> &bounded_requests::Oracle {
        &self.bounded_requests
    }
}
