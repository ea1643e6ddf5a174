//! A simulated node: its core while it runs, its disk, its clock and its state machine.

use std::collections::VecDeque;
use std::time::Duration;

use kontiki_core::{Config, Entry, Event, Index, Instant, Raft, RequestId, Saved, Ticket};

use super::disk_of;
use super::store::Store;
use crate::clock::Clock;
use crate::oracles::NodeView;

/// The condition of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskMode {
    /// Syncs complete by themselves.
    Working,
    /// Syncs complete only on request.
    Stalled,
}

/// A simulated node. It has no core while it is stopped.
#[derive(Clone, Debug)]
pub struct Member {
    pub(super) config: Config,
    /// The number of starts. Events of earlier runs are ignored.
    pub(super) run: u64,
    pub(super) raft: Option<Raft>,
    pub(super) store: Store,
    pub(super) disk: DiskMode,
    /// The number of replaced disks.
    pub(super) disks: u64,
    pub(super) clock: Clock,
    pub(super) paused: bool,
    /// The events that arrived while the node was paused.
    pub(super) backlog: VecDeque<Event>,
    pub(super) machine: Vec<Entry>,
    /// The time that this node needs for applying entries, besides that of all nodes.
    pub(super) apply_delay: Duration,
    /// The node is building a snapshot.
    pub(super) is_building: bool,
    pub(super) next_request: u64,
    /// The time at which the newest sync completes, so that syncs complete in order.
    pub(super) synced_at: Instant,
}

impl Member {
    pub(super) fn new(config: Config, store: Store) -> Self {
        Self {
            config,
            run: 0,
            raft: None,
            store,
            disk: DiskMode::Working,
            disks: 0,
            clock: Clock::default(),
            paused: false,
            backlog: VecDeque::new(),
            machine: Vec::new(),
            apply_delay: Duration::ZERO,
            is_building: false,
            next_request: 1,
            synced_at: Instant(0),
        }
    }

    /// Returns the core, or `None` while the node is stopped.
    pub fn raft(&self) -> Option<&Raft> {
        self.raft.as_ref()
    }

    /// Returns the disk.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the state from which the node would restart.
    pub fn saved(&self) -> Saved {
        self.store.saved(disk_of(self.config.id), self.applied())
    }

    /// Returns the configuration used at the next start.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the state machine, which is the list of applied entries.
    pub fn machine(&self) -> &[Entry] {
        &self.machine
    }

    /// Returns the last applied index.
    pub fn applied(&self) -> Index {
        Index(self.machine.len() as u64)
    }

    /// Returns the number of starts.
    pub fn run(&self) -> u64 {
        self.run
    }

    /// Returns whether the node is running and not paused.
    pub fn is_up(&self) -> bool {
        self.raft.is_some() && !self.paused
    }

    /// Returns the ID of the next request.
    pub fn next_request(&self) -> RequestId {
        RequestId(self.next_request)
    }

    /// Returns the condition of the disk.
    pub fn disk(&self) -> DiskMode {
        self.disk
    }

    /// Returns the true time at which the timer is due.
    pub(super) fn timer(&self) -> Option<Instant> {
        let raft = self.raft.as_ref().filter(|_| !self.paused)?;
        Some(self.global(raft.deadline()?))
    }

    pub(super) fn newest_pending(&self) -> Option<Ticket> {
        self.store.pending().last()
    }
}

impl NodeView for Member {
    fn run(&self) -> u64 {
        self.run
    }

    fn store(&self) -> &Store {
        &self.store
    }

    fn applied(&self) -> Index {
        Index(self.machine.len() as u64)
    }

    fn clock(&self) -> Clock {
        self.clock
    }
}
