//! Tracks the pending proposals of this node's callers. Each completes exactly once: as committed,
//! superseded, unknown or refused.
//!
//! ```text
//!   on the leader ───────────────▶ appended ───────▶ committed | superseded
//!                                  ▲  │                  ▲
//!   on a follower ─▶ forwarded ────┘  ▼ leader lost      │
//!                        │         orphaned ─────────────┘
//!                        ▼ timeout    ▼ timeout
//!                     unknown      unknown
//! ```
//!
//! The term of the entry that is committed at a proposal's index decides: the proposal is committed
//! if that is the term in which it was appended, and superseded otherwise (Raft §5.3, Log
//! Matching). If a snapshot has replaced the entry first, the outcome may be unknown.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::event::emit;
use crate::log::Log;
use crate::untracked::Untracked;
use crate::{Effect, Index, Instant, Outcome, Refusal, Requests, Term};

/// Invariants: `appended` is ordered by index; `forwarded` and `orphaned` are ordered by time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Proposals {
    /// Proposals in the log of the current leader.
    appended: VecDeque<Appended>,
    /// Proposals in the log of a former leader. Other entries may replace them. Each has the time
    /// at which it ends as unknown.
    orphaned: VecDeque<(Appended, Untracked<Instant>)>,
    /// Proposals for which the leader has not replied yet, with the time at which they end as
    /// unknown.
    forwarded: VecDeque<(Requests, Untracked<Instant>)>,
}

/// Proposals in consecutive entries, the first one at index `first`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Appended {
    requests: Requests,
    first: Index,
    term: Term,
}

impl Proposals {
    pub(crate) fn is_empty(&self) -> bool {
        self.appended.is_empty() && self.orphaned.is_empty() && self.forwarded.is_empty()
    }

    pub(crate) fn on_appended(&mut self, requests: Requests, first: Index, term: Term) {
        let appended = Appended { requests, first, term };
        if self.appended.back().is_none_or(|newest| newest.first <= first) {
            return self.appended.push_back(appended);
        }
        let at = self.appended.partition_point(|other| other.first <= first);
        self.appended.insert(at, appended);
    }

    pub(crate) fn on_forwarded(&mut self, requests: Requests, unknown_at: Instant) {
        let at = self.forwarded.partition_point(|(_, at)| at.0 <= unknown_at);
        self.forwarded.insert(at, (requests, Untracked(unknown_at)));
    }

    /// Removes answered requests from those in flight. Returns `None` if they are not in flight.
    pub(crate) fn take_forwarded(&mut self, requests: Requests) -> Option<()> {
        let contains = |(known, _): &(Requests, _)| known.contains(requests);
        let at = self.forwarded.iter().position(contains)?;
        let (known, unknown_at) = self.forwarded.remove(at)?;
        let (before, rest) = known.split_at(requests.first.0 - known.first.0);
        let (_, after) = rest.split_at(requests.count);
        for open in [after, before].into_iter().filter(|open| open.count > 0) {
            self.forwarded.insert(at, (open, unknown_at));
        }
        Some(())
    }

    /// Handles the leader's reply to forwarded proposals. It may cover only a part of them, because
    /// transports split large messages. Late and duplicate replies are ignored.
    pub(crate) fn on_reply(
        &mut self,
        requests: Requests,
        outcome: Result<Index, Refusal>,
        term: Term,
        effects: &mut Vec<Effect>,
    ) {
        if self.take_forwarded(requests).is_none() {
            return;
        }
        match outcome {
            Ok(first) => self.on_appended(requests, first, term),
            Err(reason) => effects.push(Effect::Refuse { requests, reason }),
        }
    }

    /// Handles the loss of the leader: its entries may no longer be committed.
    pub(crate) fn on_leader_lost(&mut self, unknown_at: Instant) {
        let appended = self.appended.drain(..);
        self.orphaned.extend(appended.map(|appended| (appended, Untracked(unknown_at))));
    }

    /// Handles a new leader. If the former leader does not answer by `unknown_at`, the proposals
    /// that were forwarded to it end as unknown.
    pub(crate) fn on_new_leader(&mut self, unknown_at: Instant) {
        for (_, at) in &mut self.forwarded {
            at.0 = at.0.min(unknown_at);
        }
    }

    /// Ends the proposals whose outcome is decided by a new commit index.
    #[inline]
    pub(crate) fn on_commit(&mut self, commit: Index, log: &Log, effects: &mut Vec<Effect>) {
        while let Some(appended) = self.appended.front_mut() {
            if appended.first > commit {
                break;
            }
            match appended.resolve_up_to(commit, log, effects) {
                None => drop(self.appended.pop_front()),
                Some(rest) => *appended = rest,
            }
        }
        if !self.orphaned.is_empty() {
            self.resolve_orphaned(commit, log, effects);
        }
    }

    #[cold]
    fn resolve_orphaned(&mut self, commit: Index, log: &Log, effects: &mut Vec<Effect>) {
        let newest = log.term_at(commit);
        self.orphaned.retain_mut(|(appended, _)| {
            match appended.resolve_up_to(commit, log, effects) {
                // Terms never decrease along a log, so no entry of an older term can follow.
                Some(rest) if newest > Some(rest.term) => {
                    effects.push(rest.resolve(Outcome::Superseded));
                    false
                }
                Some(rest) => {
                    *appended = rest;
                    true
                }
                None => false,
            }
        });
    }

    /// Ends the proposals that have waited until `now` as unknown.
    pub(crate) fn on_timer(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let mut unknown = |requests| {
            effects.push(Effect::Resolve { requests, outcome: Outcome::Unknown });
        };
        while let Some((requests, _)) = self.forwarded.pop_front_if(|(_, at)| at.0 <= now) {
            unknown(requests);
        }
        while let Some((appended, _)) = self.orphaned.pop_front_if(|(_, at)| at.0 <= now) {
            unknown(appended.requests);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let forwarded = self.forwarded.front().map(|(_, at)| at.0);
        let orphaned = self.orphaned.front().map(|(_, at)| at.0);
        forwarded.into_iter().chain(orphaned).min()
    }

    /// Checks the invariants.
    pub(crate) fn check(&self) {
        assert!(
            self.appended.iter().is_sorted_by_key(|appended| appended.first),
            "ordered by index"
        );
        assert!(self.forwarded.iter().is_sorted_by_key(|(_, at)| at.0), "ordered by time");
        assert!(self.orphaned.iter().is_sorted_by_key(|(_, at)| at.0), "ordered by time");
    }
}

impl Appended {
    /// Ends the proposals up to `commit`, and returns the remaining ones. If a snapshot has
    /// replaced their entries and no later entry of the same term shows the outcome, it is unknown.
    fn resolve_up_to(&self, commit: Index, log: &Log, effects: &mut Vec<Effect>) -> Option<Self> {
        if self.first > commit {
            return Some(*self);
        }
        let last = Index(self.first.0 + self.requests.count - 1);
        let decided = commit.min(last);
        let count = if log.term_at(decided) == Some(self.term) {
            // Equal index and term, so all earlier entries match (Raft §5.3, Log Matching).
            decided.0 - self.first.0 + 1
        } else if self.first < log.base().index {
            effects.push(self.resolve(Outcome::Unknown));
            return None;
        } else {
            let kept = (self.first.0..=decided.0).map(Index);
            kept.take_while(|&index| log.term_at(index) == Some(self.term)).count() as u64
        };
        let (committed, rest) = self.requests.split_at(count);
        if count > 0 {
            let outcome = Outcome::Committed { first: self.first };
            emit(effects, Effect::Resolve { requests: committed, outcome });
        }
        if rest.count == 0 {
            return None;
        }
        let first = Index(self.first.0 + count);
        if first <= commit {
            // Another entry is committed here, so no entry of the old term can follow.
            effects.push(Self { requests: rest, ..*self }.resolve(Outcome::Superseded));
            return None;
        }
        Some(Self { requests: rest, first, term: self.term })
    }

    fn resolve(&self, outcome: Outcome) -> Effect {
        Effect::Resolve { requests: self.requests, outcome }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::RequestId;

    fn requests(first: u64, count: u64) -> Requests {
        Requests { first: RequestId(first), count }
    }

    #[test]
    fn forwarded_proposals_may_be_answered_in_parts() {
        let (mut proposals, mut effects) = (Proposals::default(), Vec::new());
        proposals.on_forwarded(requests(10, 9), Instant(5));
        let overloaded = Err(Refusal::Overloaded);
        proposals.on_reply(requests(13, 3), overloaded, Term(1), &mut effects);
        proposals.on_reply(requests(13, 3), overloaded, Term(1), &mut effects);
        proposals.on_reply(requests(17, 9), overloaded, Term(1), &mut effects);
        proposals.on_reply(requests(10, 0), overloaded, Term(1), &mut effects);
        proposals.on_reply(requests(10, 2), Ok(Index(1)), Term(1), &mut effects);
        let refused = Effect::Refuse { requests: requests(13, 3), reason: Refusal::Overloaded };
        assert_eq!(effects, [refused], "once, and only for forwarded requests");

        effects.clear();
        proposals.on_timer(Instant(5), &mut effects);
        let unknown = |requests| Effect::Resolve { requests, outcome: Outcome::Unknown };
        assert_eq!(effects, [unknown(requests(12, 1)), unknown(requests(16, 3))]);
        assert_eq!(proposals.appended.len(), 1, "the accepted part waits for its commit");
    }

    #[test]
    fn a_new_leader_shortens_the_wait_for_the_old_one() {
        let (mut proposals, mut effects) = (Proposals::default(), Vec::new());
        proposals.on_forwarded(requests(1, 1), Instant(5));
        proposals.on_forwarded(requests(2, 1), Instant(90));
        proposals.on_new_leader(Instant(10));
        proposals.on_forwarded(requests(3, 1), Instant(95));
        proposals.check();
        proposals.on_timer(Instant(10), &mut effects);
        let unknown = |requests| Effect::Resolve { requests, outcome: Outcome::Unknown };
        assert_eq!(effects, [unknown(requests(1, 1)), unknown(requests(2, 1))]);
        assert_eq!(proposals.deadline(), Some(Instant(95)), "the new leader has its full time");
    }

    /// Returns a committed log with these terms.
    fn log(terms: &[u64]) -> Log {
        let mut runs = crate::TermRuns::default();
        for (&term, index) in terms.iter().zip(1..) {
            runs.push(Index(index), Index(index), Term(term));
        }
        Log::restore(runs)
    }

    fn ended(requests: Requests, outcome: Outcome) -> Effect {
        Effect::Resolve { requests, outcome }
    }

    #[test]
    fn a_batch_is_committed_as_far_as_its_entries_are() {
        let (mut proposals, mut effects) = (Proposals::default(), Vec::new());
        proposals.on_appended(requests(1, 3), Index(1), Term(1));
        proposals.on_commit(Index(2), &log(&[1, 1, 1]), &mut effects);
        assert_eq!(effects, [ended(requests(1, 2), Outcome::Committed { first: Index(1) })]);
        effects.clear();
        proposals.on_commit(Index(3), &log(&[1, 1, 1]), &mut effects);
        assert_eq!(effects, [ended(requests(3, 1), Outcome::Committed { first: Index(3) })]);
    }

    #[test]
    fn replaced_entries_are_superseded_and_kept_ones_committed() {
        let (mut proposals, mut effects) = (Proposals::default(), Vec::new());
        proposals.on_appended(requests(1, 3), Index(1), Term(1));
        proposals.on_leader_lost(Instant(9));
        proposals.on_commit(Index(3), &log(&[1, 2, 2]), &mut effects);
        let kept = ended(requests(1, 1), Outcome::Committed { first: Index(1) });
        assert_eq!(effects, [kept, ended(requests(2, 2), Outcome::Superseded)]);
    }

    #[test]
    fn proposals_of_an_older_term_end_at_a_newer_one() {
        let (mut proposals, mut effects) = (Proposals::default(), Vec::new());
        proposals.on_appended(requests(1, 1), Index(5), Term(1));
        proposals.on_appended(requests(2, 1), Index(6), Term(2));
        proposals.on_leader_lost(Instant(9));
        proposals.on_commit(Index(2), &log(&[1, 2]), &mut effects);
        assert_eq!(effects, [ended(requests(1, 1), Outcome::Superseded)], "request 2 may follow");
        effects.clear();
        proposals.on_timer(Instant(9), &mut effects);
        assert_eq!(effects, [ended(requests(2, 1), Outcome::Unknown)]);
        assert_eq!(proposals.deadline(), None);
    }

    #[test]
    fn proposals_end_in_order_although_replies_were_not() {
        let (mut proposals, mut effects) = (Proposals::default(), Vec::new());
        proposals.on_appended(requests(2, 1), Index(2), Term(1));
        proposals.on_appended(requests(1, 1), Index(1), Term(1));
        proposals.check();
        proposals.on_commit(Index(2), &log(&[1, 1]), &mut effects);
        assert_eq!(effects.len(), 2);
    }

    /// With base 1, the term of the first entry is still known: the entry was committed, and those
    /// after it were replaced. With base 2, nothing is known.
    #[test]
    fn proposals_covered_by_a_snapshot_end_by_the_known_terms() {
        for (base, outcomes) in [
            (
                1,
                vec![
                    ended(requests(1, 1), Outcome::Committed { first: Index(1) }),
                    ended(requests(2, 2), Outcome::Superseded),
                ],
            ),
            (2, vec![ended(requests(1, 3), Outcome::Unknown)]),
        ] {
            let (mut proposals, mut effects) = (Proposals::default(), Vec::new());
            let mut log = log(&[1, 2, 2]);
            let term = log.term_at(Index(base)).expect("an entry of the log");
            log.compact(crate::LogPosition { term, index: Index(base) });
            proposals.on_appended(requests(1, 3), Index(1), Term(1));
            proposals.on_leader_lost(Instant(9));
            proposals.on_commit(Index(3), &log, &mut effects);
            assert_eq!(effects, outcomes, "compacted up to {base}");
        }
    }
}
