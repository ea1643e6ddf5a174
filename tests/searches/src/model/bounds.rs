//! The bounds of a search.

use core::time::Duration;
use std::fmt;

use kontiki_core::{Change, Config, NodeId};

use super::action::Cost;

/// The heartbeat interval.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(1);
/// The election timeout.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// Longer than all timeouts, except the one for stalled disks.
pub(super) const LONG: Duration = Duration::from_secs(100 * 3600);

/// The bounds of a search. It explores everything that can happen within them.
#[derive(Clone, Debug)]
pub struct Bounds {
    /// The number of founding nodes.
    pub founders: u64,
    /// The number of additional empty nodes.
    pub others: u64,
    /// The highest term.
    pub term_max: u64,
    /// The highest log index.
    pub last_max: u64,
    /// Enables pre-vote.
    pub pre_vote: bool,
    /// Enables check-quorum.
    pub check_quorum: bool,
    /// The number of delayed writes. A crash may lose delayed writes, and their node learns late
    /// that they are durable. All other writes become durable immediately, together with earlier
    /// ones.
    pub stalls: u8,
    /// Leaders send periodic heartbeats, not only to confirm reads. Replication does not need them
    /// here, because the model never loses messages.
    pub heartbeats: bool,
    /// Packets can arrive more than once.
    pub repeats: bool,
    /// Clocks can advance without firing timers. A follower may then stop hearing its leader.
    /// Any node may also be told that it has just heard any peer, as after sleep.
    pub silence: bool,
    /// The number of election timeouts on all nodes. `None` means no limit.
    pub timeouts: Option<u8>,
    /// The number of proposals.
    pub proposals: u8,
    /// The number of reads.
    pub reads: u8,
    /// The number of crashes on all nodes.
    pub crashes: u8,
    /// The number of logs that are damaged, or restored from an old copy.
    pub damages: u8,
    /// The number of snapshots taken.
    pub snapshots: u8,
    /// The number of requested leadership transfers.
    pub transfers: u8,
    /// The membership changes, requested in this order.
    pub changes: Vec<Vec<Change>>,
    /// The initial state.
    pub opening: Opening,
    /// The behavior of the disks.
    pub disks: Disks,
    /// Treats states that differ only in node IDs as equal. Disable this if the bounds refer to
    /// particular nodes.
    pub symmetry: bool,
}

/// The initial state of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opening {
    /// All nodes are new.
    Start,
    /// N1 leads in term 1, and all nodes know that its first entry is committed.
    Led,
    /// All logs begin with a record of the disks that lacks N3, as a group of 0.1 wrote it when a founder
    /// missed the first election. No node knows whether that entry is committed.
    LateFounder,
}

/// The voters that count for a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Counting {
    /// As in the groups of a host other than the root.
    AllVoters,
    /// The voters whose disks the group has recorded, as in any other group.
    RecordedDisks,
}

/// The behavior of the disks. Tests use the faulty ones to show that the checker detects them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disks {
    /// Disks keep all synced writes.
    Honest,
    /// Disks lose the vote in a crash.
    ForgetVotes,
    /// Disks report writes as durable although a crash can lose them.
    LieAboutSyncs,
}

impl Default for Bounds {
    /// Returns bounds with three nodes, two terms and no requests.
    fn default() -> Self {
        Self {
            founders: 3,
            others: 0,
            term_max: 2,
            last_max: 2,
            pre_vote: false,
            check_quorum: false,
            stalls: 0,
            heartbeats: false,
            repeats: true,
            silence: false,
            timeouts: None,
            proposals: 0,
            reads: 0,
            crashes: 0,
            damages: 0,
            snapshots: 0,
            transfers: 0,
            changes: Vec::new(),
            opening: Opening::Start,
            disks: Disks::Honest,
            symmetry: true,
        }
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { founders, term_max, last_max, .. } = self;
        write!(f, "{founders} nodes")?;
        if self.others > 0 {
            write!(f, " and {} to be added", self.others)?;
        }
        write!(f, ", terms up to {term_max}, logs up to {last_max}")?;
        if let Some(timeouts) = self.timeouts {
            write!(f, ", timeouts {timeouts}")?;
        }
        let counts = [
            ("proposals", self.proposals),
            ("reads", self.reads),
            ("slow writes", self.stalls),
            ("crashes", self.crashes),
            ("damaged or restored logs", self.damages),
            ("snapshots", self.snapshots),
            ("transfers", self.transfers),
            ("changes", self.changes.len() as u8),
        ];
        for (what, count) in counts.iter().filter(|(_, count)| *count > 0) {
            write!(f, ", {what} {count}")?;
        }
        let marks = [
            ("PreVote", self.pre_vote),
            ("CheckQuorum", self.check_quorum),
            ("heartbeats", self.heartbeats),
            ("clock jumps", self.silence),
            ("no duplicates", !self.repeats),
            ("N1 leads term 1", self.opening == Opening::Led),
            ("the first record lacks N3", self.opening == Opening::LateFounder),
        ];
        for (what, _) in marks.iter().filter(|(_, is_on)| *is_on) {
            write!(f, ", {what}")?;
        }
        Ok(())
    }
}

impl Bounds {
    pub(super) fn nodes(&self) -> usize {
        (self.founders + self.others) as usize
    }

    /// Returns the limit for this kind of action.
    pub(super) fn most(&self, cost: Cost) -> u8 {
        match cost {
            Cost::Timeout => self.timeouts.unwrap_or(u8::MAX),
            Cost::Proposal => self.proposals,
            Cost::Read => self.reads,
            Cost::Crash => self.crashes,
            Cost::Damage => self.damages,
            Cost::Snapshot => self.snapshots,
            Cost::Change => self.changes.len() as u8,
            Cost::Transfer => self.transfers,
            Cost::Stall => self.stalls,
        }
    }

    /// Returns the configuration of a node.
    pub(super) fn config(&self, id: NodeId) -> Config {
        Config {
            heartbeat_interval: HEARTBEAT,
            election_timeout: TIMEOUT,
            pre_vote: self.pre_vote,
            check_quorum: self.check_quorum,
            forward_proposals: false,
            log_retention_bytes: 0,
            disk_stall_timeout: LONG * 10_000,
            check_invariants: true,
            ..Config::new(id)
        }
    }
}
