//! The logical state of a log after each batch: its terms, hard state, snapshot and memberships.
//! The writer and replay apply the same steps: the writer panics on an invalid step, replay reports
//! it as corruption.
//!
//! A step is invalid if it leaves a gap, lowers a term, changes the vote within a term, truncates
//! an entry that the snapshot covers, or moves the snapshot or the start of the log back.

mod encoding;

use std::sync::Arc;

use kontiki_core::{HardState, Index, LogPosition, Membership, SnapshotMark, TermRuns};

/// One change to a log. A batch is a sequence of steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LogChange {
    /// Removes all entries after this one.
    Truncate(LogPosition),
    /// Appends the entries of one term in the frame that starts at this stream offset.
    Entries { first: LogPosition, last: Index, stream_offset: u64 },
    /// States the membership in the entry that was just appended.
    Members(Arc<Membership>),
    /// Replaces the hard state.
    HardState(HardState),
    /// Records a snapshot and compacts the log up to the mark's base.
    Mark(SnapshotMark),
}

impl LogChange {
    /// Returns the step that appends one entry.
    pub(crate) fn entry(position: LogPosition, stream_offset: u64) -> Self {
        Self::Entries { first: position, last: position.index, stream_offset }
    }
}

/// The state of a log at the end of a batch. Each segment header contains the state before the
/// segment, so a segment can be read without the earlier ones.
///
/// Invariants: `memberships` is not empty, its indexes ascend, and all but the first are in the
/// log. `snapshot` is zero, or between the base and the end of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) log: TermRuns,
    pub(crate) hard_state: HardState,
    /// The last entry of the newest marked snapshot, or zero if there is none.
    pub(crate) snapshot: LogPosition,
    /// The membership at that snapshot, or the initial one, followed by each membership in the log.
    pub(crate) memberships: Vec<(Index, Arc<Membership>)>,
    /// The number of the last batch. Batches are numbered from 1.
    pub(crate) batch: u64,
    /// The checksum chain over all records so far.
    pub(crate) chain: u32,
}

impl State {
    /// Returns the state of a new log before its first batch.
    pub(crate) fn initial(membership: Arc<Membership>) -> Self {
        Self {
            log: TermRuns::default(),
            hard_state: HardState::default(),
            snapshot: LogPosition::ZERO,
            memberships: vec![(Index::ZERO, membership)],
            batch: 0,
            chain: 0,
        }
    }

    /// Applies a step, or returns why it is invalid and leaves the state unchanged.
    pub(crate) fn apply(&mut self, step: &LogChange) -> Result<(), String> {
        match step {
            LogChange::Truncate(last) => {
                if self.log.term_at(last.index) != Some(last.term)
                    || last.index < self.snapshot.index
                {
                    return Err(format!("truncating after {last:?}, but {}", self.describe()));
                }
                self.log.truncate(last.index);
                self.remove_memberships_after(last.index);
            }
            LogChange::Entries { first, last, .. } => {
                let end = self.log.last();
                if first.index != end.index.next() || first.term < end.term {
                    return Err(format!("entry {first:?} cannot follow {end:?}"));
                }
                self.log.push(first.index, *last, first.term);
            }
            LogChange::Members(membership) => {
                self.memberships.push((self.log.last_index(), Arc::clone(membership)));
            }
            LogChange::HardState(next) => {
                let old = self.hard_state;
                let is_vote_changed = old.vote.is_some() && next.vote != old.vote;
                if next.term < old.term || (next.term == old.term && is_vote_changed) {
                    return Err(format!("hard state {next:?} contradicts the hard state {old:?}"));
                }
                self.hard_state = *next;
            }
            LogChange::Mark(mark) => self.mark(mark)?,
        }
        Ok(())
    }

    /// Applies a step of a write.
    ///
    /// # Panics
    /// Panics if the step is invalid. Such a bug in the caller must not reach the disk.
    pub(crate) fn apply_new(&mut self, step: &LogChange) {
        if let Err(reason) = self.apply(step) {
            panic!("the write does not fit the log: {reason}");
        }
    }

    /// Records the snapshot of `mark` and compacts the log up to its base.
    fn mark(&mut self, mark: &SnapshotMark) -> Result<(), String> {
        let SnapshotMark { snapshot, base } = mark;
        let (old, last) = (self.log.base(), snapshot.last);
        let conflict =
            || format!("marking snapshot {last:?} with base {base:?}, but {}", self.describe());
        if base.index < old.index || last.index < self.snapshot.index {
            return Err(conflict());
        }
        let mut log = self.log.clone();
        let has_base = log.term_at(base.index) == Some(base.term);
        if has_base {
            log.compact(*base);
        } else {
            log = TermRuns::starting_after(*base);
        }
        if log.term_at(last.index) != Some(last.term) {
            return Err(conflict());
        }
        self.log = log;
        // The snapshot's membership replaces all memberships up to it. Later memberships stay if
        // the log continues, and are removed together with the log otherwise.
        self.memberships.retain(|(index, _)| has_base && *index > snapshot.membership_index);
        let members = (snapshot.membership_index, Arc::clone(&snapshot.membership));
        self.memberships.insert(0, members);
        self.snapshot = last;
        Ok(())
    }

    fn remove_memberships_after(&mut self, last: Index) {
        let first = self.memberships.first().map(|(index, _)| *index);
        self.memberships.retain(|(index, _)| *index <= last || Some(*index) == first);
    }

    fn describe(&self) -> String {
        let (base, last, snapshot) = (self.log.base(), self.log.last(), self.snapshot);
        format!(
            "the log starts after {base:?} and ends at {last:?}, and its snapshot is {snapshot:?}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_core::{NodeId, Snapshot, Term};

    fn at(index: u64, term: u64) -> LogPosition {
        LogPosition { term: Term(term), index: Index(index) }
    }

    fn hard(term: u64, vote: Option<u64>) -> LogChange {
        let vote = vote.and_then(NodeId::new);
        LogChange::HardState(HardState { term: Term(term), vote, commit: Index(0) })
    }

    fn entry(index: u64, term: u64) -> LogChange {
        LogChange::entry(at(index, term), 0)
    }

    fn members(count: u64) -> Arc<Membership> {
        Arc::new(Membership::new((1..=count).filter_map(NodeId::new)).expect("voters"))
    }

    fn mark(last: LogPosition, membership_index: u64, base: LogPosition) -> LogChange {
        let membership_index = Index(membership_index);
        let snapshot = Snapshot { last, membership: members(9), membership_index };
        LogChange::Mark(SnapshotMark { snapshot, base })
    }

    fn after(steps: &[LogChange]) -> State {
        let mut state = State::initial(members(1));
        steps.iter().for_each(|step| assert_eq!(state.apply(step), Ok(()), "{step:?}"));
        state
    }

    #[test]
    fn rejects_gaps_decreasing_terms_and_changed_votes() {
        let mut state = after(&[
            entry(1, 2),
            entry(2, 3),
            LogChange::Truncate(at(1, 2)),
            entry(2, 2),
            hard(3, None),
            hard(3, Some(1)),
            hard(3, Some(1)),
        ]);
        for step in [
            entry(4, 3),
            entry(2, 3),
            entry(3, 1),
            LogChange::Truncate(at(3, 2)),
            LogChange::Truncate(at(1, 1)),
            hard(2, None),
            hard(3, None),
            hard(3, Some(2)),
        ] {
            assert!(state.apply(&step).is_err(), "{step:?}");
        }
        assert_eq!(state.apply(&hard(4, None)), Ok(()));
    }

    #[test]
    fn a_mark_keeps_a_matching_log_and_removes_a_conflicting_one() {
        let log = [entry(1, 1), entry(2, 1), entry(3, 2), entry(4, 2)];
        let kept = after(&[&log[..], &[mark(at(3, 2), 0, at(2, 1))]].concat());
        assert_eq!((kept.log.base(), kept.log.last()), (at(2, 1), at(4, 2)));
        let dropped = after(&[&log[..], &[mark(at(4, 3), 0, at(4, 3))]].concat());
        assert_eq!((dropped.log.base(), dropped.log.last()), (at(4, 3), at(4, 3)));
        assert_eq!(dropped.snapshot, at(4, 3));
    }

    #[test]
    fn rejects_marks_that_go_back_or_leave_a_gap() {
        let mut state =
            after(&[entry(1, 1), entry(2, 1), entry(3, 1), mark(at(2, 1), 0, at(2, 1))]);
        for step in [
            mark(at(2, 1), 0, at(1, 1)),
            mark(at(1, 1), 0, at(1, 1)),
            mark(at(9, 1), 0, at(8, 1)),
            mark(at(4, 1), 0, at(2, 1)),
            LogChange::Truncate(at(1, 1)),
        ] {
            let before = state.clone();
            assert!(state.apply(&step).is_err(), "{step:?}");
            assert_eq!(state, before);
        }
        let mut state =
            after(&[entry(1, 1), entry(2, 1), entry(3, 1), mark(at(3, 1), 0, at(1, 1))]);
        assert!(state.apply(&mark(at(2, 1), 0, at(1, 1))).is_err(), "an older snapshot");
    }

    #[test]
    fn memberships_follow_truncations_and_marks() {
        let change = |index| [entry(index, 1), LogChange::Members(members(index))];
        let log = [change(1), change(2), change(3), change(4)].concat();
        let indexes = |steps: &[LogChange]| {
            let state = after(&[&log[..], steps].concat());
            state.memberships.iter().map(|(index, _)| index.0).collect::<Vec<_>>()
        };
        assert_eq!(indexes(&[]), [0, 1, 2, 3, 4]);
        assert_eq!(indexes(&[LogChange::Truncate(at(2, 1))]), [0, 1, 2]);
        assert_eq!(indexes(&[mark(at(3, 1), 3, at(1, 1))]), [3, 4]);
        assert_eq!(indexes(&[mark(at(3, 1), 3, at(1, 1)), LogChange::Truncate(at(3, 1))]), [3]);
        assert_eq!(indexes(&[mark(at(3, 9), 2, at(3, 9))]), [2]);
    }
}
