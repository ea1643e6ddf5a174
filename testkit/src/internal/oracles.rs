//! Oracles panic at the first step that violates a safety property. They see only cores, disks and
//! effects, so they serve both simulators.
//!
//! | Module | Checks | Shared with |
//! |---|---|---|
//! | `ledger` | the invariants between nodes, from `invariants` | the trace checker |
//! | `local` | promises, applying and monotonic state of one node | the model checker |
//! | `configurations` | one membership change at a time; promotions | the model checker, in part |
//! | `commits` | committed entries are on the disks of a majority | |
//! | `bounded_requests` | the outcomes of requests, and linearizable reads | |
//! | `leases` | leases are exclusive in true time | |
//!
//! The last three need the disks of other nodes, request IDs or true time. A trace has none of
//! these.

mod bounded_requests;
mod commits;
pub mod configurations;
mod leases;
mod ledger;
pub mod local;

use std::collections::BTreeMap;

use kontiki_core::{Effect, Entry, Event, Index, Instant, Membership, NodeId, Raft, Snapshot};

pub use bounded_requests::Ending;
pub use ledger::Ledger;

use crate::clock::Clock;
use crate::cluster::{Image, Store};
use local::Before;

/// The state of a node outside its core.
pub(crate) trait NodeView {
    /// Returns the number of starts.
    fn run(&self) -> u64;
    /// Returns the disk.
    fn store(&self) -> &Store;
    /// Returns the node's clock.
    fn clock(&self) -> Clock;
    /// Returns the last entry that the state machine was told to apply.
    fn applied(&self) -> Index;
    /// Returns the durable contents of the previous disk, if the disk was replaced.
    fn lost(&self) -> Option<&Image> {
        None
    }
    /// Returns everything that was written, durable or not.
    fn live(&self) -> &Image {
        self.store().live()
    }
    /// Returns the contents that survive a crash.
    fn durable(&self) -> &Image {
        self.store().durable()
    }
    /// Converts true time to the node's time.
    fn local(&self, clock: Instant) -> Instant {
        self.clock().local(clock)
    }
    /// Converts the node's time to true time.
    fn global(&self, local: Instant) -> Instant {
        self.clock().global(local)
    }
}

/// One step of a node: the effects that its core has returned, before any of them is executed.
pub(crate) struct CoreTurn<'a, M> {
    pub(crate) id: NodeId,
    /// The true time.
    pub(crate) now: Instant,
    pub(crate) raft: &'a Raft,
    pub(crate) members: &'a BTreeMap<NodeId, M>,
    pub(crate) effects: &'a [Effect],
}

impl<'a, M> CoreTurn<'a, M> {
    fn member(&self) -> &'a M {
        &self.members[&self.id]
    }
}

/// All oracles. They keep their state across crashes, because a promise binds a node for ever.
#[derive(Clone, Debug)]
pub struct Oracles {
    ledger: Ledger,
    /// The state of each core after its last step.
    before: BTreeMap<NodeId, Before>,
    configurations: configurations::Oracle,
    commits: commits::Oracle,
    bounded_requests: bounded_requests::Oracle,
    leases: leases::Oracle,
    installed: u64,
}

impl Oracles {
    pub(crate) fn new(founders: Membership) -> Self {
        Self {
            ledger: Ledger::new(founders),
            before: BTreeMap::new(),
            configurations: Default::default(),
            commits: Default::default(),
            bounded_requests: Default::default(),
            leases: Default::default(),
            installed: 0,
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

    /// Registers the request that an event contains, if any.
    pub(crate) fn on_event(&mut self, id: NodeId, now: Instant, event: &Event) {
        self.bounded_requests.on_event(id, now, event, self.ledger.committed());
    }

    pub(crate) fn observe(&mut self, step: &CoreTurn<'_, impl NodeView>) {
        let CoreTurn { id, raft, effects, .. } = *step;
        let member = step.member();
        let before = self.before.insert(id, Before::of(raft)).expect("the node has started");
        before.check_monotonic(raft);
        self.ledger.observe(step);
        self.configurations.observe(step);
        configurations::check_candidate(raft, member.live());
        let ledger = &mut self.ledger;
        local::check_promises(raft, member.durable(), effects, |at| ledger.committed_term(at));
        self.commits.observe(ledger, step);
        local::check_applying(id, member.durable(), member.applied(), effects, |at| {
            let committed = ledger.committed_term(at.index);
            assert_eq!(committed, Some(at.term), "{id:?} applies {at:?}, which is not committed");
            // After a restart in an earlier term, a deposed leader could contradict the entry.
            // A deposed leader may still commit an entry after its successor has.
            let term = ledger.committed_in(at.index).min(Some(raft.term()));
            let is_durable = Some(member.durable().hard_state.term) >= term;
            assert!(is_durable, "{id:?} applies {at:?} before the term of its commit is durable");
        });
        self.bounded_requests.observe(ledger, step);
        self.leases.observe(ledger, step);
        let installs = effects.iter().filter(|effect| matches!(effect, Effect::Install { .. }));
        self.installed += installs.count() as u64;
    }

    /// Checks a node after its effects were executed.
    pub(crate) fn after(&self, raft: &Raft, member: &impl NodeView) {
        let has_failed = raft.deadline().is_none();
        if !has_failed {
            configurations::check_in_use(raft, member.live());
        }
    }

    /// Checks a snapshot that a node has taken.
    pub(crate) fn on_snapshot(&self, id: NodeId, snapshot: &Snapshot) {
        let Snapshot { last, membership, membership_index } = snapshot;
        assert_eq!(
            (*membership_index, membership),
            self.ledger.membership_at(last.index),
            "{id:?} stores a wrong configuration in its snapshot"
        );
        let term = self.ledger.committed_term(last.index);
        assert_eq!(term, Some(last.term), "{id:?} takes a snapshot with a wrong term");
    }

    /// Registers the entries of an initial disk image.
    pub(crate) fn on_image(&mut self, id: NodeId, entries: &[Entry]) {
        self.ledger.on_image(id, entries);
    }

    pub(crate) fn on_start(&mut self, id: NodeId, raft: &Raft, member: &impl NodeView) {
        local::check_start(raft, member.durable());
        self.before.insert(id, Before::of(raft));
    }

    /// Handles the replacement of a node's disk.
    pub(crate) fn on_new_disk(&mut self, id: NodeId) {
        self.ledger.invariants.on_new_disk(id.get());
    }

    /// Handles the restore of a node's disk from an old copy.
    pub(crate) fn on_restore(&mut self, id: NodeId) {
        self.ledger.invariants.on_restore(id.get());
    }

    pub(crate) fn on_crash(&mut self, id: NodeId) {
        self.bounded_requests.on_crash(id);
    }

    /// Returns the number of lease reads.
    pub fn lease_reads(&self) -> u64 {
        self.leases.served()
    }

    /// Returns the number of installed snapshots.
    pub fn installed(&self) -> u64 {
        self.installed
    }

    /// Returns the open requests and the outcome counts.
    pub fn requests(&self) -> &bounded_requests::Oracle {
        &self.bounded_requests
    }
}
