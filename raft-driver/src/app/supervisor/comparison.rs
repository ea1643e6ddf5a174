//! Divergence detection: compares the digests of a replica with those of the others, and with its
//! own from before a restart, through the log.
//!
//! ```text
//!   … commands … │ Check │ … │ Report of 1 │ … │ Report of 3 │ … │ Report of 2 │ …
//!                    └─ every replica takes its digests here
//! ```
//! Every replica compares the reports with its own digests, also when it replays the log. This module keeps the
//! recent checks, and [`check`] judges each of them.
//!
//! A replica reports only on its newest check. If a majority differs at a check that it has passed over, its later
//! reports still decide whether it differs from its previous run, which no repair would help. It counts as
//! disputed while it computes the digests for those reports.
//!
//! Three kinds of report say less than that judgement assumes:
//!
//! - **A late report.** A member may execute a command, and report before it learns of the rejection. So at the
//!   checks between a command and its rejection, a report that differs does not count.
//! - **An own report after a repair.** It describes the fetched state, which a replay from an earlier snapshot
//!   cannot reproduce. So a report names the last repair, and such a replay is repaired again.
//! - **An own report that was wrong.** If no voter has sided with it, and a majority of the others agrees with the
//!   replay at a later check, the mistake was in the previous run. If a majority has outvoted that run, the
//!   replay may also be repaired.
//!
//! **A difference in order alone is only a doubt**, because a type may write a hash map as a list or a text. The replica
//! then asks for another check, and [tests](kontiki_values::survey) that order at its next digests.
//!
//! Two things override the checks. After a `Force` entry, every replica except the named one has diverged. While the
//! group has not decided on a skip or on a doubted panic, a sound replica counts as disputed.

mod check;

use kontiki_values::digest::Digest;
use kontiki_values::survey::Doubts;
use std::collections::VecDeque;

use kontiki_core::Index;

use super::evidence::Dispute;
use super::standing::{Cause, Divergence, Naming, Remedy, Standing};
use crate::app::entry::{Digests, Roster};
use crate::threshold::Threshold;
pub(crate) use check::OwnDigest;
use check::{Check, Verdict};

/// The number of checks whose reports are still compared.
const CHECKS_MAX: Threshold = Threshold { usual: 16, shrunk: 3 };
/// The number of digests that test an order after a doubt. A member may begin its tests one check later.
const TESTS: u8 = 3;

/// The reasons to test the order of a state.
#[derive(Debug, Default)]
pub(crate) struct Inquiry {
    /// The fields whose order has differed at a recent check.
    pub(crate) doubts: Doubts,
    /// The digests of the same state that are known already.
    pub(crate) known: Vec<Digest>,
}

/// The members on which a report has completed the vote of a majority.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) outvoted: Vec<u64>,
    pub(crate) confirmed: Vec<u64>,
}

/// The recent checks of one replica, and their result.
#[derive(Debug, Default)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Comparison {
    /// The id of this node, once it is known.
    node: Option<u64>,
    /// The index at which the state was last replaced.
    base: Index,
    checks: VecDeque<Check>,
    /// The members at the last check that is no longer kept.
    complete: Box<[u64]>,
    /// The result of the checks that are no longer kept.
    earlier: Verdict,
    /// The result of all checks.
    result: Verdict,
    /// The node whose state was declared to be the group's, and the index of that entry.
    forced: Option<(u64, Index)>,
    /// The first [skip](super::skips) or [doubted panic](super::earlier_runs) that waits for a decision.
    suspension: Option<Box<Divergence>>,
    /// The first command that a reporter has executed, and this replica has not.
    overruled: Option<Box<(Index, Divergence)>>,
    /// True if the previous run was repaired after `base`.
    was_repaired: bool,
    /// True if a majority has reported another state than this node, in any of its runs.
    was_outvoted: bool,
    /// The fields whose order has differed, and the number of further digests that test them.
    doubts: Doubts,
    tests_due: u8,
    /// The last check at which such a difference did not count, because a replica had not tested it.
    unsettled: Option<Index>,
    pub(super) naming: Naming,
    /// True for a replay outside of a node, which can fetch no state.
    pub(super) is_offline_replay: bool,
}

impl Comparison {
    pub(super) fn identify(&mut self, node: u64) {
        self.node = Some(node);
        self.update();
    }

    pub(super) fn node(&self) -> Option<u64> {
        self.node
    }

    pub(super) fn on_check(&mut self, index: Index, roster: Roster, state: OwnDigest) {
        // A check that waits for its digest is kept: it may be the only evidence of the past. So is the check of
        // a dispute, because the missing voter may be unable to report on a later one.
        let disputed = self.disputed_check().map(|check| check.index);
        let may_go = |check: &Check| !check.is_pending() && Some(check.index) != disputed;
        if self.checks.len() >= CHECKS_MAX.get()
            && let Some(at) = self.checks.iter().position(may_go)
            && let Some(oldest) = self.checks.remove(at)
        {
            self.earlier = oldest.evaluate(self.node, self.naming, self.earlier.clone());
        }
        let reports = Vec::with_capacity(roster.members().count());
        self.checks.reserve_exact(1);
        self.checks.push_back(Check {
            index,
            base: self.base,
            excuses_differences: self.overruled.is_some(),
            roster,
            contradicts_own_report: false,
            state,
            reports,
        });
        self.update();
    }

    pub(super) fn on_digest(&mut self, index: Index, state: OwnDigest) {
        if let Some(check) = self.checks.iter_mut().find(|check| check.index == index) {
            check.state = state;
            self.review_order(index);
            self.update();
        }
    }

    /// Stops waiting for the digests that another thread should have computed.
    pub(super) fn skip_pending(&mut self) {
        for check in self.checks.iter_mut().filter(|check| check.is_pending()) {
            check.state = OwnDigest::Skipped;
        }
        self.update();
    }

    pub(super) fn on_report(&mut self, index: Index, node: u64, digests: Digests) -> Tally {
        let mut tally = Tally::default();
        let check = self.checks.iter_mut().find(|check| check.index == index);
        if let Some(check) = check.filter(|check| check.roster.members().any(|id| id == node)) {
            let repaired_at = digests.repaired_at();
            self.was_repaired |= self.node == Some(node) && repaired_at > self.base;
            let known = Vec::from_iter(check.reporters().filter(|id| check.outvotes(*id)));
            if let Err(at) = check.reports.binary_search_by_key(&node, |(id, _)| *id) {
                check.reports.insert(at, (node, digests));
            }
            tally
                .outvoted
                .extend(check.reporters().filter(|id| check.outvotes(*id) && !known.contains(id)));
            tally.confirmed.extend(check.reporters().filter(|id| check.confirms(*id)));
            self.was_outvoted |= self.node.is_some_and(|own| check.outvotes(own));
            self.review_order(index);
            self.forget_complete();
            self.update();
        }
        tally
    }

    /// Looks for differences in order between the digest and the reports of a check.
    fn review_order(&mut self, index: Index) {
        let check = self.checks.iter_mut().find(|check| check.index == index);
        let Some(check) = check.filter(|check| !check.excuses_differences) else { return };
        let OwnDigest::Taken(own) = &check.state else { return };
        for (node, report) in &check.reports {
            let doubts = own.doubts(&report.state);
            if doubts.is_empty() {
                continue;
            }
            self.doubts.extend(doubts);
            self.tests_due = TESTS;
            if own.difference(&report.state).is_none() {
                self.unsettled = self.unsettled.max(Some(index));
            }
            check.contradicts_own_report |=
                Some(*node) == self.node && own.difference_from_earlier(&report.state).is_some();
        }
    }

    /// Returns the fields whose order the next digest should test.
    pub(super) fn take_doubts(&mut self) -> Doubts {
        self.tests_due = self.tests_due.saturating_sub(1);
        if self.tests_due == 0 { std::mem::take(&mut self.doubts) } else { self.doubts.clone() }
    }

    pub(super) fn unsettled_check(&self) -> Option<Index> {
        self.unsettled
    }

    /// Notes that the log has just decided on this command, which only some members may have executed.
    pub(super) fn excuse_differences_since(&mut self, command: Index) {
        for check in self.checks.iter_mut().filter(|check| check.index > command) {
            check.excuses_differences = true;
        }
    }

    /// Notes that a reporter has executed this command, and this replica has not. The earlier checks still
    /// show whether that is its only difference.
    pub(super) fn overrule(&mut self, command: Index, divergence: Divergence) {
        self.overruled.get_or_insert_with(|| Box::new((command, divergence)));
        self.excuse_differences_since(command);
        self.update();
    }

    /// Keeps only the result of the checks for which no report is missing, so an idle replica keeps no digest. A
    /// member reports on its newest check, so it never returns to one that it has passed over.
    fn forget_complete(&mut self) {
        while let Some(oldest) = self.checks.front().filter(|_| self.node.is_some()) {
            let has_reported = |id| self.checks.iter().any(|check| check.has_report(id));
            if oldest.is_pending() || !oldest.roster.members().all(has_reported) {
                return;
            }
            self.earlier = oldest.evaluate(self.node, self.naming, self.earlier.clone());
            self.complete = oldest.reporters().collect();
            self.checks.pop_front();
            self.checks.shrink_to_fit();
        }
    }

    /// Records a divergence that was found in another way.
    pub(super) fn diverge(&mut self, divergence: Divergence) {
        if !matches!(self.result_before(Index(u64::MAX)).0, Standing::Diverged(_)) {
            self.earlier.0 = Standing::Diverged(divergence);
            self.update();
        }
    }

    /// Makes a sound replica count as disputed for this reason, or ends that.
    pub(super) fn suspend(&mut self, reason: Option<Divergence>) {
        if self.suspension.as_deref() != reason.as_ref() {
            self.suspension = reason.map(Box::new);
            self.update();
        }
    }

    /// Forgets all checks, because the state of `node` is the group's from `index` on.
    pub(super) fn force(&mut self, index: Index, node: u64) {
        if self.is_offline_replay {
            // A state that differs stays wrong. For any other, the next check shows whether it is the forced one.
            if !matches!(self.result.0, Standing::Diverged(_)) {
                self.reset(index);
            }
            return;
        }
        self.reset(index);
        self.forced = Some((node, index));
        self.update();
    }

    /// Forgets all checks, because the state was replaced.
    pub(super) fn reset(&mut self, base: Index) {
        let Self { node, naming, is_offline_replay, .. } = *self;
        *self = Self { node, naming, is_offline_replay, base, ..Self::default() };
    }

    /// Returns the standing, and the last check at which a majority agreed with this replica.
    pub(super) fn result(&self) -> &Verdict {
        &self.result
    }

    fn update(&mut self) {
        let (standing, confirmed) = self.result_before(Index(u64::MAX));
        let overruled = self.overruled.as_ref().map(|overruled| overruled.1.clone());
        let standing = match (standing, overruled) {
            (Standing::Diverged(found), _)
                if found.lacks_own_report && self.awaits_own_report() =>
            {
                Standing::Disputed(found)
            }
            (Standing::Diverged(found), _)
                if found.remedy == Remedy::Release && self.was_repaired =>
            {
                Standing::Diverged(Divergence::new(found.finding, Remedy::Repair))
            }
            (Standing::Diverged(found), _)
                if found.cause == Cause::Unwitnessed && self.was_outvoted =>
            {
                Standing::Diverged(
                    Divergence::new(found.finding, Remedy::Repair).by(Cause::Outvoted),
                )
            }
            (Standing::Sound, Some(overruled)) => Standing::Diverged(overruled),
            (Standing::Disputed(_), Some(overruled)) => {
                Standing::Diverged(overruled.by(Cause::Other))
            }
            (Standing::Sound, None) => {
                self.suspension.as_deref().cloned().map_or(Standing::Sound, Standing::Disputed)
            }
            (standing, _) => standing,
        };
        self.result = (standing, confirmed);
    }

    /// Returns whether a report of this replica waits for the digest with which it is compared.
    fn awaits_own_report(&self) -> bool {
        self.checks.iter().any(|check| check.is_pending() && check.has_own_report(self.node))
    }

    fn result_before(&self, end: Index) -> Verdict {
        if let Some((node, index)) = self.forced.filter(|(node, _)| Some(*node) != self.node) {
            let node = self.naming.of(node);
            let finding = format!("entry {index} forced the group to take the state of {node}");
            return (Standing::Diverged(Divergence::new(finding, Remedy::Adopt)), Index::ZERO);
        }
        let checks = self.checks.iter().filter(|check| check.index < end);
        checks.fold(self.earlier.clone(), |before, check| {
            check.evaluate(self.node, self.naming, before)
        })
    }

    /// Returns whether the digest of a check up to this index is still being computed.
    pub(super) fn is_pending(&self, last: Index) -> bool {
        self.checks.iter().any(|check| check.index <= last && check.is_pending())
    }

    /// Returns whether this replica had other digests at a check that it still keeps.
    pub(super) fn differs_from(&self, index: Index, node: u64, report: &Digests) -> bool {
        let differs =
            |check: &Check| check.difference_with(report, Some(node) == self.node).is_some();
        self.checks.iter().any(|check| check.index == index && differs(check))
    }

    /// Returns the newest check with a digest before the first command that this replica may have missed, and that
    /// digest. Returns `None` if the node has reported on that check, or was
    /// known to have diverged before it.
    pub(super) fn unreported(&self, undecided: Option<Index>) -> Option<(Index, &Digest)> {
        let node = self.node?;
        let missed = self.overruled.as_ref().map(|overruled| overruled.0).or(undecided);
        let is_before = |check: &&Check| missed.is_none_or(|command| check.index < command);
        let mut checks = self.checks.iter().rev().filter(is_before);
        let (check, state) = checks.find_map(|check| Some((check, check.own_state()?)))?;
        let is_due = check.roster.members().any(|id| id == node)
            && !check.has_report(node)
            && !matches!(self.result_before(check.index).0, Standing::Diverged(_));
        is_due.then_some((check.index, state))
    }

    pub(super) fn is_overruled(&self) -> bool {
        self.overruled.is_some()
    }

    /// Returns the newest check with a digest of the state, and that digest.
    pub(super) fn newest_digest(&self) -> Option<(Index, &Digest)> {
        self.checks.iter().rev().find_map(|check| Some((check.index, check.own_state()?)))
    }

    /// Returns the votes at the check that keeps this replica disputed.
    pub(super) fn dispute(&self) -> Option<Dispute> {
        let check = self.disputed_check()?;
        let vote = |id: &u64| (*id, check.report(*id).map(|report| report.state.clone()));
        Some(Dispute {
            check: check.index.0,
            votes: check.roster.voters.iter().map(vote).collect(),
        })
    }

    /// Returns the last check at which a voter differs, or on which an overruled replica has reported.
    fn disputed_check(&self) -> Option<&Check> {
        if self.result.0 == Standing::Sound
            || !matches!(self.result_before(Index(u64::MAX)).0, Standing::Disputed(_))
        {
            return None;
        }
        let is_last_vote = |check: &Check| self.is_overruled() && check.has_own_report(self.node);
        self.checks.iter().rfind(|check| check.has_opponent() || is_last_vote(check))
    }

    /// Returns the nodes that have reported on the newest check.
    pub(super) fn reporters(&self) -> Vec<u64> {
        let newest = self.checks.back();
        newest.map_or_else(|| self.complete.to_vec(), |check| check.reporters().collect())
    }
}

#[cfg(test)]
mod tests;
