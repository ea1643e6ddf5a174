//! The facts of a replica from which the engine decides what to propose, and whether to serve.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::Index;

use super::Replica;
use crate::app::any::AnyApp;
use crate::app::group::Phase;
use crate::app::supervisor::standing::Standing;
use crate::format::Format;
use crate::sessions::Clocks;
use crate::timers::TimerSummary;

/// The facts from which the engine decides what to propose, and whether to serve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overview {
    /// The stage of the group.
    pub phase: Phase,
    /// The format in which the group writes.
    pub format: Format,
    /// The version that the group has activated.
    pub active_version: u32,
    /// The index up to which a snapshot should replace the log soon.
    pub changed_at: Index,
    /// The entry that has founded the group. Zero if the replica started from a later snapshot.
    pub founded_at: Index,
    /// The version that each member has last reported.
    pub versions: BTreeMap<u64, u32>,
    /// The result of the comparisons.
    pub standing: Standing,
    /// The last check at which a majority agreed with this replica.
    pub confirmed: Index,
    /// True if the state may have changed since the last check.
    pub needs_check: bool,
    /// The nodes that have reported on the last check.
    pub reporters: Vec<u64>,
    /// The check on which this node should report.
    pub unreported: Option<Index>,
    /// The check of the first copy whose digest is still to be computed.
    pub undigested: Option<Index>,
    /// True unless a digest of the replay at the start is still being computed.
    pub is_replay_verified: bool,
    /// The time that the last digest of the state took.
    pub digest_time: Duration,
    /// The commands that have panicked here and wait for a decision.
    pub undecided: Vec<Index>,
    /// The next timers, and the failed ones.
    pub timers: TimerSummary,
    /// Both clocks at a recent entry.
    pub clocks: Clocks,
    /// The number of starts of any node that this replica has seen.
    pub starts: u64,
    /// The number of times that the state was replaced by that of another node.
    pub repairs: u64,
    /// The number of commands that were not executed because they panic.
    pub rejected: u64,
    /// The approximate size of the encoded state, with its rows.
    pub state_bytes: u64,
    /// The index up to which the database has the state, if it keeps it.
    pub durable: Option<Index>,
    /// The reason why the tables have failed.
    pub failure: Option<String>,
}

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Returns the facts that the engine needs.
    pub fn overview(&self) -> Overview {
        let rows = self.app.rows.as_deref();
        self.supervision().look(|supervisor| Overview {
            phase: self.group.phase,
            format: self.format(),
            active_version: self.group.active_version,
            changed_at: Index(self.group.changed_at).max(self.fetched),
            founded_at: self.founded_at,
            versions: self.group.versions.clone(),
            standing: supervisor.standing().clone(),
            confirmed: supervisor.confirmed(),
            needs_check: self.needs_check(),
            reporters: supervisor.reporters(),
            unreported: supervisor.unreported(),
            undigested: self.copies.front().map(|(check, ..)| *check),
            is_replay_verified: !supervisor.awaits_replay_digest(),
            digest_time: self.digest_times[0].0,
            undecided: supervisor.undecided().collect(),
            timers: self.timers,
            clocks: self.clocks(),
            starts: self.starts,
            repairs: self.repairs,
            rejected: self.app.rejected,
            state_bytes: self.app.state_bytes
                + self.response_bytes
                + rows.map_or(0, |rows| rows.size().bytes),
            durable: self.durable(),
            failure: rows.and_then(|rows| rows.failure()).map(str::to_owned),
        })
    }
}
