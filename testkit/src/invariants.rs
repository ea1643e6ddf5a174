//! The invariants of Raft that relate nodes to each other (Raft figure 3). The trace checker
//! reports facts from records, and the simulators' oracles report them from running cores.
//!
//! - **one-leader**: a term has at most one leader (Election Safety).
//! - **one-vote**: a node votes at most once per term, also across restarts.
//! - **log-order**: indexes have no gaps, and terms never decrease or exceed the node's term.
//! - **log-matching**: entries with equal index and term have equal contents, and follow entries of
//!   equal terms. By induction, the logs are equal up to there (Log Matching).
//! - **committed-once**: only one entry is committed at an index (State Machine Safety).
//! - **leader-completeness**: a leader has all entries that are committed in earlier terms.
//!
//! The facts of different nodes may arrive in any order, because real clocks differ. This module
//! uses plain numbers, and no code of the core that it checks.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use kontiki_driver::trace::Position;

/// The result of checking a rule.
pub(crate) type Verdict = Result<(), RuleViolation>;

/// The name of a violated rule and a description.
#[derive(Debug)]
pub(crate) struct RuleViolation(pub(crate) &'static str, pub(crate) String);

/// Returns an error unless `holds` is true.
pub(crate) fn ensure(holds: bool, rule: &'static str, what: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(RuleViolation(rule, what())) }
}

/// The node that reports a fact.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Witness {
    pub(crate) id: u64,
    /// The current term of the node, or the term of its vote.
    pub(crate) term: u64,
    /// The line of the record, if the fact comes from a trace.
    pub(crate) line: Option<usize>,
}

impl Witness {
    fn place(&self) -> String {
        self.line.map_or(String::new(), |line| format!(" (line {line})"))
    }
}

/// The facts that all nodes must agree on. `Content` identifies the payload of an entry.
#[derive(Clone, Debug)]
pub(crate) struct Invariants<Content> {
    /// The leader of each term, and its log at the time of the election if that is known.
    leaders: BTreeMap<u64, (Witness, Option<Terms>)>,
    /// The candidate that each node has voted for, by node and term.
    votes: BTreeMap<(u64, u64), (u64, Witness)>,
    /// Every entry that was ever written, by index and term.
    entries: BTreeMap<(u64, u64), Written<Content>>,
    /// The term of the committed entry at each index, and the node that committed it in the
    /// earliest term.
    committed: BTreeMap<u64, (u64, Witness)>,
}

#[derive(Clone, Debug)]
struct Written<Content> {
    content: Content,
    /// The term of the previous entry.
    before: Option<u64>,
    by: u64,
}

impl<Content> Default for Invariants<Content> {
    fn default() -> Self {
        Self {
            leaders: BTreeMap::new(),
            votes: BTreeMap::new(),
            entries: BTreeMap::new(),
            committed: BTreeMap::new(),
        }
    }
}

impl<Content: Clone + PartialEq> Invariants<Content> {
    pub(crate) fn has_leader(&self, term: u64) -> bool {
        self.leaders.contains_key(&term)
    }

    pub(crate) fn has_voted(&self, id: u64, term: u64) -> bool {
        self.votes.contains_key(&(id, term))
    }

    pub(crate) fn content(&self, Position(term, index): Position) -> Option<&Content> {
        self.entries.get(&(index, term)).map(|written| &written.content)
    }

    pub(crate) fn committed_term(&self, index: u64) -> Option<u64> {
        self.committed.get(&index).map(|(term, _)| *term)
    }

    /// Records a vote that is durable or sent. A candidate votes for itself.
    pub(crate) fn on_vote(&mut self, voter: Witness, candidate: u64) -> Verdict {
        let Witness { id, term, .. } = voter;
        let (known, first) = *self.votes.entry((id, term)).or_insert((candidate, voter));
        ensure(known == candidate, "one-vote", || {
            let line = first.place();
            format!("N{id} votes for N{candidate} in term {term}, but has voted for N{known}{line}")
        })
    }

    /// Forgets the votes of a node with a replaced disk. The group must treat it as a different
    /// voter.
    pub(crate) fn on_new_disk(&mut self, id: u64) {
        self.votes.retain(|(voter, _), _| *voter != id);
    }

    /// Forgets the candidacies of a node that was restored from a copy. They ended with its
    /// process, and it may be the only node that knew of them. Its votes for others still bind it.
    pub(crate) fn on_restore(&mut self, id: u64) {
        self.votes.retain(|(voter, _), (candidate, _)| (*voter, *candidate) != (id, id));
    }

    /// Records that a node leads. `log` is called only for the first report of a term.
    pub(crate) fn on_lead(
        &mut self,
        node: Witness,
        log: impl FnOnce() -> Option<Terms>,
    ) -> Verdict {
        let Witness { id, term, .. } = node;
        if let Some((known, _)) = self.leaders.get(&term) {
            return ensure(known.id == id, "one-leader", || {
                format!("N{id} leads in term {term}, but so does N{}{}", known.id, known.place())
            });
        }
        let (_, log) = self.leaders.entry(term).or_insert((node, log()));
        let Some(log) = log else { return Ok(()) };
        for (&index, &(expected, by)) in self.committed.range(log.indexes.start()..) {
            let held = log.at(index);
            ensure(by.term >= term || held == Some(expected), "leader-completeness", || {
                let held = held.map_or("no entry".into(), |it| format!("an entry of term {it}"));
                format!(
                    "N{id} leads in term {term} with {held} at index {index}, but N{} has \
                     committed an entry of term {expected} in term {}",
                    by.id, by.term
                )
            })?;
        }
        Ok(())
    }

    /// Records that a node appends an entry. `previous` is the end of its log, if that is known.
    pub(crate) fn on_append(
        &mut self,
        node: Witness,
        previous: Option<Position>,
        Position(term, index): Position,
        content: &Content,
    ) -> Verdict {
        let id = node.id;
        let new = || Written { content: content.clone(), before: None, by: id };
        let known = self.entries.entry((index, term)).or_insert_with(new);
        let by = known.by;
        ensure(known.content == *content, "log-matching", || {
            format!(
                "N{id} and N{by} have written different entries at index {index} of term {term}"
            )
        })?;
        let Some(Position(before, end)) = previous else { return Ok(()) };
        ensure(index == end + 1, "log-order", || {
            format!("N{id} appends index {index} after index {end}")
        })?;
        ensure((before..=node.term).contains(&term), "log-order", || {
            format!(
                "N{id} appends an entry of term {term} after one of term {before} in its own \
                 term {}",
                node.term
            )
        })?;
        let other = *known.before.get_or_insert(before);
        ensure(other == before, "log-matching", || {
            format!(
                "N{id} appends index {index} of term {term} after an entry of term {before}, but \
                 in another log it follows one of term {other}"
            )
        })
    }

    /// Records that a node knows an entry to be committed.
    pub(crate) fn on_commit(&mut self, node: Witness, Position(term, index): Position) -> Verdict {
        let id = node.id;
        if let Some((known, by)) = self.committed.get_mut(&index) {
            let other = by.id;
            if node.term < by.term {
                *by = node;
            }
            return ensure(*known == term, "committed-once", || {
                format!(
                    "N{id} and N{other} have committed different entries at index {index}, of \
                     terms {term} and {known}"
                )
            });
        }
        self.committed.insert(index, (term, node));
        for (leader, log) in self.leaders.range(node.term + 1..).map(|(_, leader)| leader) {
            let lacks = |log: &Terms| index >= *log.indexes.start() && log.at(index) != Some(term);
            ensure(!log.as_ref().is_some_and(lacks), "leader-completeness", || {
                format!(
                    "N{id} commits index {index} of term {term} in term {}, but N{} leads in term \
                     {} without it{}",
                    node.term,
                    leader.id,
                    leader.term,
                    leader.place()
                )
            })?;
        }
        Ok(())
    }
}

/// The terms in a log, from its base to its last entry. A snapshot covers all earlier entries.
#[derive(Clone, Debug)]
pub(crate) struct Terms {
    indexes: RangeInclusive<u64>,
    /// The first position of each term.
    runs: Vec<Position>,
}

impl Terms {
    pub(crate) fn new(indexes: RangeInclusive<u64>, term_at: impl Fn(u64) -> Option<u64>) -> Self {
        let position = |index| Some(Position(term_at(index)?, index));
        let mut runs: Vec<Position> = indexes.clone().filter_map(position).collect();
        runs.dedup_by_key(|position| position.0);
        runs.shrink_to_fit();
        Self { indexes, runs }
    }

    fn at(&self, index: u64) -> Option<u64> {
        let run = self.runs.partition_point(|run| run.1 <= index).checked_sub(1)?;
        self.indexes.contains(&index).then_some(self.runs[run].0)
    }
}
