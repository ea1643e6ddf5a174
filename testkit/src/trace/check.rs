//! Checks traces against the rules of the protocol. Each group of rules has a file of its own.
//! The invariants between nodes are checked by the same code as in the simulator.
//!
//! The rules do not need synchronized clocks. A node's behavior is checked against its own trace: a
//! leader counts only replies that it has *received*, and a promise must be durable where it is
//! *sent*. State shared by all nodes is compared with its first occurrence in any trace.
//!
//! A trace may be incomplete. After a [`RecordKind::Gap`], or if the start of a run is missing, the
//! checker draws no conclusions from the unknown state, but still checks the messages that the node
//! sends.

mod applying;
mod commits;
mod elections;
mod log;
mod monotone;
mod node;
mod promises;

use std::collections::BTreeMap;
use std::fmt;

use super::{Line, MessageSummary, Record, RecordKind};
use crate::invariants::{Invariants, RuleViolation, Verdict, ensure};
use node::Node;

/// The statistics of a trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The number of records.
    pub records: u64,
    /// The number of nodes.
    pub nodes: u64,
    /// The number of node starts.
    pub starts: u64,
    /// The number of recorded crashes.
    pub crashes: u64,
    /// The number of records known to be missing.
    pub missing: u64,
    /// The time from the first to the last record, in nanoseconds.
    pub nanos: u64,
    /// The number of elections won.
    pub elections: u64,
    /// The newest term.
    pub term: u64,
    /// The number of votes granted to other nodes.
    pub votes: u64,
    /// The number of acknowledged appends.
    pub accepts: u64,
    /// The number of entries written by all nodes.
    pub written: u64,
    /// The highest committed index.
    pub committed: u64,
    /// The number of entries applied by all nodes.
    pub applied: u64,
    /// The number of installed snapshots.
    pub installed: u64,
    /// The number of messages sent.
    pub sent: u64,
    /// The number of messages received.
    pub received: u64,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.nanos as f64 / 1e9;
        let Self { records, nodes, starts, crashes, missing, elections, term, .. } = self;
        writeln!(f, "{records} records of {nodes} nodes over {seconds:.3} s")?;
        writeln!(f, "{starts} starts, {crashes} crashes noted, {missing} records missing")?;
        writeln!(f, "{elections} elections won, newest term {term}, {} votes granted", self.votes)?;
        writeln!(
            f,
            "{} entries written, {} acknowledged, committed up to {}",
            self.written, self.accepts, self.committed
        )?;
        writeln!(f, "{} entries applied, {} snapshots installed", self.applied, self.installed)?;
        write!(f, "{} messages sent, {} received", self.sent, self.received)
    }
}

/// A record that violates a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidRecord {
    /// The name of the rule.
    pub rule: &'static str,
    /// A description of the violation.
    pub what: String,
    /// The line of the record that violates the rule.
    pub line: Line,
    /// The record.
    pub record: Box<Record>,
}

impl fmt::Display for InvalidRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rule {}: {}", self.rule, self.what)
    }
}

impl std::error::Error for InvalidRecord {}

/// The facts known from all traces. A checksum stands for the contents of an entry.
type Ledger = Invariants<u32>;

/// Checks records against the rules.
#[derive(Debug, Default)]
pub struct Checker {
    nodes: BTreeMap<u64, Node>,
    ledger: Ledger,
    figures: Figures,
    began_at: Option<u64>,
}

impl Checker {
    /// Creates a checker.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the statistics so far.
    pub fn figures(&self) -> Figures {
        self.figures
    }

    /// Notes that the next start of `node` is on an old copy of its disk, which has lost its last
    /// entries and votes. The node must still not vote for two others in a term.
    pub fn expect_restore(&mut self, node: u64) {
        self.nodes.remove(&node);
        self.ledger.on_restore(node);
    }

    /// Checks the next record.
    ///
    /// # Errors
    /// Returns the first violation. The checker must not be used afterwards.
    pub fn observe(&mut self, line: Line, record: &Record) -> Result<(), InvalidRecord> {
        self.count(record);
        let verdict = self.check_rules(line, record);
        self.figures.nodes = self.nodes.len() as u64;
        verdict.map_err(|RuleViolation(rule, what)| InvalidRecord {
            rule,
            what,
            line,
            record: Box::new(record.clone()),
        })
    }

    fn count(&mut self, record: &Record) {
        let figures = &mut self.figures;
        let began_at = *self.began_at.get_or_insert(record.at);
        figures.records += 1;
        figures.nanos = figures.nanos.max(record.at.saturating_sub(began_at));
        match &record.what {
            RecordKind::Start(_) => figures.starts += 1,
            RecordKind::Crash => figures.crashes += 1,
            RecordKind::Gap { records } => figures.missing += records,
            RecordKind::Role { term, .. } => figures.term = figures.term.max(*term),
            RecordKind::Persist(write) => figures.written += write.entries.len() as u64,
            RecordKind::Commit { index } => figures.committed = figures.committed.max(*index),
            RecordKind::Apply { first, last } => {
                figures.applied += (last + 1).saturating_sub(*first)
            }
            RecordKind::Install { .. } => figures.installed += 1,
            RecordKind::Send { .. } => figures.sent += 1,
            RecordKind::Receive { .. } => figures.received += 1,
            _ => {} // Not counted.
        }
    }

    fn check_rules(&mut self, line: Line, record: &Record) -> Verdict {
        let (id, what) = (record.node, &record.what);
        let Self { nodes, ledger, figures, .. } = self;
        let node = nodes.entry(id).or_insert_with(|| Node::new(id));
        node.line = line.number;
        if what.is_event() {
            node.begin_step();
        }
        match what {
            RecordKind::Start(start) => {
                monotone::on_start(node, start)?;
                elections::on_stored(ledger, node, start.hard_state)?;
                node.start(start);
                commits::on_start(ledger, node)?;
            }
            RecordKind::Stop | RecordKind::Crash | RecordKind::Gap { .. } => node.mark_unknown(),
            RecordKind::Receive { from, term, says } => node.on_receive(*from, *term, says),
            RecordKind::SnapshotReceived { last, .. } => node.on_leader_commit(last.1),
            RecordKind::Persisted { ticket } => {
                node.on_persisted(*ticket);
                elections::on_stored(ledger, node, node.promised)?;
            }
            RecordKind::Applied { index } => applying::on_applied(node, *index)?,
            RecordKind::Role { term, role, .. } => {
                monotone::on_role(node, *term)?;
                node.on_role(*term, *role);
                if node.is_leader {
                    let is_new = !ledger.has_leader(*term);
                    elections::on_lead(ledger, node)?;
                    figures.elections += u64::from(is_new);
                }
            }
            RecordKind::Members(members) => node.on_members(members),
            RecordKind::Persist(write) => {
                monotone::on_persist(node, write)?;
                elections::on_persist(node, write)?;
                log::on_persist(ledger, node, write)?;
                node.on_persist(write);
            }
            RecordKind::Commit { index } => {
                monotone::on_commit(node, *index)?;
                commits::on_commit(ledger, node, *index)?;
                node.commit = *index;
            }
            RecordKind::Send { to, term, says } => {
                elections::on_send(ledger, node, (*to, *term), says)?;
                figures.votes += u64::from(*says == MessageSummary::VoteReply { granted: true });
                promises::on_send(node, (*to, *term), says)?;
                figures.accepts += u64::from(matches!(says, MessageSummary::Accept { .. }));
            }
            RecordKind::Apply { first, last } => {
                applying::on_apply(node, *first, *last)?;
                node.applying = *last;
            }
            RecordKind::Install { last } => {
                applying::on_install(ledger, node, *last)?;
                node.applying = last.1;
            }
            _ => {} // No rule applies.
        }
        Ok(())
    }
}
