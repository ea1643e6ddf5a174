//! Judges one check: derives the standing of a replica from its own digests and the reports of the voters.
//!
//! | the reports of the voters | standing |
//! |---|---|
//! | a majority agrees | sound |
//! | otherwise, a majority differs, or the replica's own report does | diverged |
//! | otherwise, one differs | disputed, until a later report or check has a majority |
//!
//! A later agreement does not end a divergence: after the same mistake in all nodes, they would
//! agree with each other, but not with the state that was acknowledged.
//!
//! A voter that has not reported yet counts itself as agreeing.

use kontiki_core::Index;
use kontiki_values::digest::Digest;
use kontiki_values::survey::Survey;

use crate::app::entry::{Digests, Roster};
use crate::app::supervisor::standing::{Cause, Divergence, Naming, Remedy, Standing};

/// A standing, and the last check at which a majority agreed with this replica.
pub(super) type Verdict = (Standing, Index);

/// A check entry, with this replica's digests and the reports that have followed it.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Check {
    pub(super) index: Index,
    /// The index of the snapshot from which this replica has started, or zero.
    pub(super) base: Index,
    /// True if replicas may differ here by a command on which the log has decided.
    pub(super) excuses_differences: bool,
    pub(super) roster: Roster,
    /// True if this replica has had another order in its previous run, for which no member can vouch any more.
    pub(super) contradicts_own_report: bool,
    pub(super) state: OwnDigest,
    /// The first report of each node, in the order of their ids. A map would take several times the
    /// memory, in every replica of a host.
    pub(super) reports: Vec<(u64, Digests)>,
}

/// The digest of this replica's state at a check.
#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(crate) enum OwnDigest {
    /// The check is old.
    Skipped,
    /// Another thread computes it.
    Pending,
    Taken(Survey),
}

impl Check {
    pub(super) fn report(&self, node: u64) -> Option<&Digests> {
        self.reports.iter().find(|(id, _)| *id == node).map(|(_, digests)| digests)
    }

    pub(super) fn has_report(&self, node: u64) -> bool {
        self.report(node).is_some()
    }

    pub(super) fn reporters(&self) -> impl Iterator<Item = u64> {
        self.roster.members().filter(|id| self.has_report(*id))
    }

    pub(super) fn has_own_report(&self, node: Option<u64>) -> bool {
        node.is_some_and(|id| self.has_report(id))
    }

    pub(super) fn is_pending(&self) -> bool {
        matches!(self.state, OwnDigest::Pending)
    }

    pub(super) fn own_state(&self) -> Option<&Digest> {
        match &self.state {
            OwnDigest::Taken(state) => Some(&state.digest),
            OwnDigest::Skipped | OwnDigest::Pending => None,
        }
    }

    /// Returns whether a majority has reported another state than this node has.
    pub(super) fn outvotes(&self, node: u64) -> bool {
        let Some(own) = self.report(node).filter(|_| !self.excuses_differences) else {
            return false;
        };
        let differs = |report: &Digests| own.state.differs_from(&report.state);
        self.roster.is_majority(|id| self.report(id).is_some_and(differs))
    }

    /// Returns whether a majority has reported the state of this node.
    pub(super) fn confirms(&self, node: u64) -> bool {
        let state = |id| {
            self.report(id).map(|report| &report.state).filter(|state| **state != Digest::default())
        };
        let Some(own) = state(node) else { return false };
        self.roster.is_majority(|id| state(id).is_some_and(|other| !own.differs_from(other)))
    }

    pub(super) fn has_opponent(&self) -> bool {
        !self.votes().1.is_empty()
    }

    /// Returns the standing and the last confirmed check after this check.
    pub(super) fn evaluate(&self, node: Option<u64>, naming: Naming, before: Verdict) -> Verdict {
        let Standing::Diverged(earlier) = &before.0 else {
            return self.compare(node, naming, before);
        };
        if earlier.cause == Cause::Unwitnessed {
            return self.review(node, earlier.clone(), before.1);
        }
        if earlier.lacks_own_report
            && let (Standing::Diverged(later), confirmed) =
                self.compare(node, naming, (Standing::Sound, before.1))
            && later.remedy == Remedy::Release
        {
            return (Standing::Diverged(later.by(Cause::Other)), confirmed);
        }
        before
    }

    /// Decides whether the other voters side with a replay that differs from its previous run.
    fn review(&self, node: Option<u64>, divergence: Divergence, confirmed: Index) -> Verdict {
        let (agreeing, differing) = self.votes();
        if differing.iter().any(|id| Some(*id) != node) {
            return (Standing::Diverged(divergence.by(Cause::Other)), confirmed);
        }
        let agrees = |id| Some(id) != node && agreeing.contains(&id);
        if matches!(self.state, OwnDigest::Taken(_)) && self.roster.is_majority(agrees) {
            return (Standing::Sound, self.index);
        }
        (Standing::Diverged(divergence), confirmed)
    }

    /// Applies the table of this module to a replica that has not diverged yet.
    fn compare(&self, node: Option<u64>, naming: Naming, before: Verdict) -> Verdict {
        let (standing, confirmed) = before;
        if self.is_pending() {
            return (standing, confirmed);
        }
        let (agreeing, differing) = self.votes();
        let agrees = |id| agreeing.contains(&id) || (Some(id) == node && !self.has_report(id));
        if self.roster.is_majority(agrees) {
            return match self.state {
                OwnDigest::Taken(_) => (Standing::Sound, confirmed.max(self.index)),
                OwnDigest::Skipped | OwnDigest::Pending => (standing, confirmed),
            };
        }
        let difference =
            |id| self.difference(self.report(id)?).filter(|_| !self.excuses_differences);
        let found = |what: String, from: String, remedy| {
            let (first, last) = (confirmed.max(self.base).next(), self.index);
            let finding = format!("after entries {first} to {last}, {what} from {from}");
            Divergence::new(finding, remedy)
        };
        if let Some(what) = node.and_then(difference) {
            let has_witness = differing.iter().any(|id| Some(*id) != node);
            let cause = if has_witness { Cause::Other } else { Cause::Unwitnessed };
            let divergence = found(what, "its previous run".into(), Remedy::Release);
            return (Standing::Diverged(divergence.by(cause)), confirmed);
        }
        let Some(what) = differing.first().copied().and_then(difference) else {
            return (standing, confirmed);
        };
        let others: Vec<String> = differing.iter().map(|id| naming.of(*id)).collect();
        let mut divergence = found(what, others.join(" and "), Remedy::Repair);
        divergence.lacks_own_report = !self.has_own_report(node);
        if self.roster.is_majority(|id| differing.contains(&id)) {
            return (Standing::Diverged(divergence.by(Cause::Outvoted)), confirmed);
        }
        (Standing::Disputed(divergence), confirmed)
    }

    /// Returns the voters whose reports agree with this replica, and those whose reports count against it.
    fn votes(&self) -> (Vec<u64>, Vec<u64>) {
        let reporters = self.roster.voters.iter().copied().filter(|id| self.has_report(*id));
        let (agreeing, differing) =
            reporters.partition(|id| self.report(*id).and_then(|it| self.difference(it)).is_none());
        (agreeing, if self.excuses_differences { Vec::new() } else { differing })
    }

    /// Describes how a report differs from this replica.
    pub(super) fn difference(&self, report: &Digests) -> Option<String> {
        self.difference_with(report, self.contradicts_own_report)
    }

    /// Works like [`difference`](Self::difference). A report of an earlier run need not vouch for its order.
    pub(super) fn difference_with(
        &self,
        report: &Digests,
        is_of_earlier_run: bool,
    ) -> Option<String> {
        let OwnDigest::Taken(own) = &self.state else { return None };
        let path = if is_of_earlier_run {
            own.difference_from_earlier(&report.state)?
        } else {
            own.difference(&report.state)?
        };
        Some(match path {
            "" => "this node differs in its state".into(),
            path => format!("this node differs in `{path}` of its state"),
        })
    }
}
