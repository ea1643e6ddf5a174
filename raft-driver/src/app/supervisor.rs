//! Decides whether a replica may answer, and what it does about panics, skips and differences.
//!
//! The [`Supervisor`] is a pure state machine: it has no I/O, clock or lock. The replica tells it what the log
//! and `apply` have done. The engine performs its [effects](duties), and asks its [gate] before a response, a
//! read or a snapshot leaves.
//!
//! ```text
//!                          a command panics                  the log rejects that command
//!   catching up ──▶ SOUND ─────────────────▶ sound, with an ─────────────────────────────▶ SOUND
//!                   │   ▲                    undecided panic ────────┐ another member has executed it
//!  a voter differs, │   │ a majority agrees,                         │
//! a skip begins, or │   │ or the log rejects                         ▼
//! a panic is doubted▼   │ the command                            DIVERGED ──▶ fetches a state ──▶ SOUND
//!                  DISPUTED ─────────────────────────────────────────▲
//!                             a majority differs; or, from any state, the log rejects what was executed here
//! ```
//! | state | calls begin | responses and linearizable reads | stale reads | snapshots |
//! |---|---|---|---|---|
//! | catching up | later | later | leave once the group has a state | after the replay is verified |
//! | sound | now | leave | leave | leave |
//! | an undecided panic | now | wait if they depend on it | likewise | leave, and name the panic |
//! | disputed | later | wait | wait | are refused |
//! | diverged | never | are refused | are refused | are refused |
//!
//! Invariants, which `search` checks for three replicas:
//! 1. **A released result stays**, within the fault model in `docs/learn/guarantees.md`. That includes the results of
//!    earlier runs.
//! 2. **A minority never overrules a majority.** A command is rejected only with the consent of a majority of
//!    the voters. A member consents only if it knows that none of its runs has released a result of the command.
//! 3. **While a majority has the same state, all replicas serve again without an operator**, unless that state may
//!    lack a result that a caller has got:
//!    - The majority lacks a command that one of its [earlier runs](earlier_runs) may have executed.
//!    - The majority lacks a command that a member has executed. It [keeps its state](repair) only if that member
//!      is known to be wrong, because a result of a right member must stay. A member that only differs from its
//!      previous run may have been right in that run, whose release brings its state back. A skip never gives up a
//!      command that a member can execute.
//!
//! | module | job |
//! |---|---|
//! | `duties` | turns the state into effects, and lets a replica join and report |
//! | `repair` | decides when a diverged replica fetches a state |
//! | `evidence` | explains the refusal of a state, and replaces a vote that a snapshot has lost |
//! | `veto` | polls the members before a command is rejected, and answers their polls |
//! | `earlier_runs` | doubts a panic on a command that an earlier run may have executed |
//! | `confirmation` | holds back the results of a command that the others may be rejecting |
//! | `gate` | releases responses, reads and snapshots |
//! | `replay` | knows the reports ahead in the log, and verifies a replay by them |
//! | `comparison` | compares the digests of the replicas through the log |
//! | `skips` | counts the votes for a command that an operator skips |
//! | `rejections` | records which entry has decided each panic |
//! | `standing` | describes a difference, and its remedy |

mod comparison;
pub(super) mod confirmation;
pub(super) mod duties;
mod earlier_runs;
pub(super) mod evidence;
pub(super) mod gate;
mod rejections;
mod repair;
mod replay;
mod skips;
pub(super) mod standing;
pub(super) mod veto;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use kontiki_core::Index;

use super::entry::skip_vote::SkipVote;
use super::entry::{Control, Digests, Roster};
use comparison::Comparison;
pub(super) use comparison::{Inquiry, OwnDigest, Tally};
use confirmation::Confirming;
use duties::{Joining, Lanes};
use earlier_runs::EarlierRuns;
use rejections::Rejection;
pub(super) use rejections::Rejections;
use repair::Repairing;
use replay::Replay;
use skips::Skips;
use standing::{Cause, Divergence, Naming, Remedy, Standing};
use veto::Polling;

/// All that one replica knows about its agreement with the group.
#[derive(Debug, Default)]
#[cfg_attr(test, derive(Clone, Hash))]
pub struct Supervisor {
    applied: Index,
    /// The index of the state that the last repair has brought. It may be ahead of `applied`.
    fetched: Index,
    /// False while the group may have members that neither report nor reject.
    is_founded: bool,
    /// True if no check has followed the replacement of the state. Another member may wait for the vote that the
    /// old state did not give.
    owes_check: bool,
    /// True if the last replacement has ended an outvoted state, whose report may still be on its way to the log.
    has_replaced_outvoted: bool,
    /// The number of states that were replaced while their responses could still be held.
    epoch: u64,
    /// The commands that have a `Reject` ahead in the log.
    to_skip: BTreeSet<Index>,
    comparison: Comparison,
    rejections: Rejections,
    skips: Skips,
    replay: Replay,
    earlier_runs: EarlierRuns,
    confirming: Confirming,
    joining: Joining,
    polling: Polling,
    repairing: Repairing,
    lanes: Lanes,
}

/// The origin of a state that replaces that of the replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replacement {
    /// A restart would begin with this state too.
    Snapshot,
    /// The state of another member, which is only in memory so far.
    Repair,
}

/// The events of the replica.
impl Supervisor {
    pub(super) fn identify(&mut self, node: u64) {
        self.comparison.identify(node);
    }

    pub(super) fn name_hosts(&mut self) {
        self.comparison.naming = Naming::Hosts;
    }

    /// Marks a replay outside of a node, which can fetch no state.
    pub(super) fn become_onlooker(&mut self) {
        self.comparison.is_offline_replay = true;
    }

    /// Notes the commands that an operator has told this replica to skip.
    pub(super) fn request_skips(&mut self, commands: Vec<Index>) {
        self.skips = Skips::new(commands);
    }

    /// Notes the control entries that the log has at the start.
    pub(super) fn preview(&mut self, controls: impl Iterator<Item = (Index, Control)>) {
        let mut replay = Replay::default();
        self.look_ahead(controls.inspect(|(index, control)| replay.preview(*index, control)));
        self.replay.expect(replay);
    }

    /// Notes the entries that the log has after its snapshot at the start.
    pub(super) fn on_started(&mut self, entries: RangeInclusive<Index>) {
        self.earlier_runs.on_started(entries);
    }

    /// Notes that the log has had more entries before the start, until it was damaged or restored from a copy.
    pub fn on_entries_lost(&mut self) {
        self.earlier_runs.on_entries_lost();
        self.review_undecided();
    }

    /// Notes the rejections ahead in the log of an offline replay, which skips no digest.
    pub(super) fn look_for_rejections(&mut self, controls: impl Iterator<Item = (Index, Control)>) {
        self.look_ahead(controls);
        self.replay.forget_reports_ahead();
    }

    /// Notes the batch that the replica applies next. Returns its commands that must not run, in ascending order.
    pub(super) fn begin_batch(
        &mut self,
        last: Index,
        controls: impl Iterator<Item = (Index, Control)>,
    ) -> Vec<Index> {
        self.look_ahead(controls);
        let skipped = self.to_skip.iter().copied().chain(self.skips.requested());
        let mut skipped = Vec::from_iter(skipped.filter(|index| *index <= last));
        skipped.sort_unstable();
        skipped
    }

    pub(super) fn end_batch(&mut self, applied: Index) {
        self.applied = applied;
        if self.to_skip.first().is_some_and(|first| *first <= applied) {
            let mut ahead = self.to_skip.split_off(&applied.next());
            ahead.extend(self.undecided().filter(|index| self.to_skip.contains(index)));
            self.to_skip = ahead;
        }
        self.replay.on_applied(applied);
    }

    /// Notes the last command of a batch that the replica has executed.
    pub(super) fn on_executed(&mut self, command: Index) {
        self.confirming.executed = command;
    }

    /// Notes that the group has a new record of its rejections, by its bootstrap or its conversion.
    pub(super) fn on_founded(&mut self) {
        self.is_founded = true;
        self.rejections = Rejections::default();
    }

    /// Notes that a command has had no effect, because it has panicked or was not run.
    pub(super) fn on_not_executed(&mut self, index: Index) {
        self.skips.on_not_executed(index);
        if self.is_founded {
            self.rejections.on_skipped(index);
            self.review_undecided();
            if self.skips.get(index).is_none() && self.doubted() == Some(index) {
                let reason = Divergence::of_doubt(index);
                tracing::error!(%reason, "this node does not serve until the group has decided on a command");
            }
        }
    }

    pub(super) fn on_check(&mut self, index: Index, roster: Roster, state: OwnDigest) {
        self.owes_check = false;
        self.comparison.on_check(index, roster, state);
    }

    pub(super) fn on_digest(&mut self, check: Index, state: OwnDigest) {
        self.comparison.on_digest(check, state);
    }

    /// Notes that the digests which another thread should have computed will never come.
    pub(super) fn on_digests_lost(&mut self) {
        self.comparison.skip_pending();
    }

    pub(super) fn on_report(&mut self, node: u64, check: Index, digests: Digests) -> Tally {
        if let Some(index) = self.rejections.on_report(check.0) {
            let reporter = self.comparison.naming.of(node);
            let cause = if self.has_replaced_outvoted && self.comparison.node() == Some(node) {
                Cause::Outvoted
            } else {
                Cause::Overruled { command: index.0, reporter: node }
            };
            let divergence = match self.skips.get(index) {
                Some(_) => Divergence::of_executed_skip(index, &reporter),
                None if self.doubts(index) => Divergence::of_changed_release(index, &reporter),
                None => Divergence::of_executed_panic(index, &reporter).by(cause),
            };
            self.comparison.overrule(index, divergence);
            self.review_undecided();
        }
        self.confirming.on_report(check);
        self.comparison.on_report(check, node, digests)
    }

    /// Returns whether the command is rejected. Otherwise a report has decided before.
    pub(super) fn on_reject(&mut self, index: Index) -> bool {
        match self.rejections.on_reject(index.0) {
            Rejection::TooLate => return false,
            Rejection::Repeated => {}
            Rejection::Final => self.comparison.excuse_differences_since(index),
            Rejection::Contradicted => {
                let finding = format!("this node executed entry {index}, which the group rejected");
                self.on_difference(Divergence::new(finding, Remedy::Adopt).by(Cause::Outvoted));
            }
        }
        self.review_undecided();
        true
    }

    pub(super) fn on_vote(&mut self, vote: SkipVote) {
        self.skips.on_vote(vote);
    }

    /// Notes that the state of `node` is the group's from this entry on.
    pub(super) fn on_force(&mut self, index: Index, node: u64) {
        self.comparison.force(index, node);
        self.earlier_runs.on_forced(index);
        self.review_undecided();
    }

    /// Notes a divergence that no report has shown.
    pub(super) fn on_difference(&mut self, divergence: Divergence) {
        self.comparison.diverge(divergence);
    }

    /// Notes that the replica has the state at this index now, with the rejections in it.
    pub(super) fn on_replaced(
        &mut self,
        index: Index,
        replacement: Replacement,
        rejections: Rejections,
        is_founded: bool,
    ) {
        let held = self.responses_since(self.epoch, self.confirming.wanted);
        self.epoch += u64::from(self.admits(held).is_err());
        for command in Vec::from_iter(rejections.undecided().filter(|index| self.defends(*index))) {
            self.earlier_runs.on_execution_lost(command);
        }
        self.has_replaced_outvoted = self.cause() == Some(Cause::Outvoted);
        let panics = self.rejections.undecided();
        self.confirming.on_replaced(panics.filter(|index| rejections.would_contradict(*index)));
        self.rejections = rejections;
        self.is_founded = is_founded;
        self.owes_check = self.joining != Joining::CatchingUp; // A check follows each start anyway.
        self.comparison.reset(index);
        self.review_undecided();
        if replacement == Replacement::Repair {
            self.fetched = index;
        } else {
            self.fetched = Index::ZERO;
            self.end_batch(index);
        }
    }

    fn look_ahead(&mut self, controls: impl Iterator<Item = (Index, Control)>) {
        let mut reported = self.rejections.reported();
        for (_, control) in controls {
            match control {
                Control::Reject { index } if index > reported.max(self.applied.0) => {
                    self.to_skip.insert(Index(index));
                }
                Control::Report { node, check, digests, .. } => {
                    // A confirmation has no digests, so the earlier report of its node still verifies the replay.
                    if digests != Digests::default() {
                        self.replay.on_report_ahead(node, Index(check), self.applied);
                    }
                    reported = reported.max(check);
                }
                _ => {}
            }
        }
    }

    /// Keeps the replica out of service while its state may lack an acknowledged command.
    fn review_undecided(&mut self) {
        let skip = self.skips.first_among(self.undecided()).map(Divergence::of_skip);
        self.comparison.suspend(skip.or_else(|| self.doubted().map(Divergence::of_doubt)));
    }

    /// Returns whether an earlier run may have executed this command. A `Reject` ahead in the log shows that a
    /// majority has consented.
    fn doubts(&self, command: Index) -> bool {
        self.earlier_runs.may_have_executed(command) && !self.to_skip.contains(&command)
    }
}

/// The views of its state. None of them decides whether anything may leave.
impl Supervisor {
    pub fn standing(&self) -> &Standing {
        &self.comparison.result().0
    }

    pub fn has_joined(&self) -> bool {
        self.joining == Joining::Joined
    }

    /// Returns whether an operator's skip waits for other members.
    pub fn has_open_skip(&self) -> bool {
        self.skips.first_among(self.undecided()).is_some()
    }

    /// Returns the first command that has panicked here, and that an earlier run may have acknowledged.
    pub fn doubted(&self) -> Option<Index> {
        self.undecided().find(|index| self.doubts(*index))
    }

    /// Returns the last check at which a majority agreed with this replica.
    pub(super) fn confirmed(&self) -> Index {
        self.comparison.result().1
    }

    /// Returns the commands that have had no effect here and wait for a decision, in ascending order.
    pub(super) fn undecided(&self) -> impl Iterator<Item = Index> {
        self.rejections.undecided()
    }

    /// Returns the record that a snapshot must contain.
    pub(super) fn rejections(&self) -> &Rejections {
        &self.rejections
    }

    pub(super) fn last_skipped(&self) -> Index {
        self.skips.last
    }

    /// Returns the nodes that have reported on the newest check.
    pub(super) fn reporters(&self) -> Vec<u64> {
        self.comparison.reporters()
    }

    /// Returns the last check for which the unapplied log has a report of this node.
    pub(super) fn last_report_ahead(&self, node: u64) -> Index {
        self.replay.last_report_ahead(node)
    }

    /// Returns the reasons to test the order of the state at a check, or `None` if it needs no digest.
    pub(super) fn begin_digest(&mut self, check: Index) -> Option<Inquiry> {
        self.replay.needs_digest(check).then(|| Inquiry {
            doubts: self.comparison.take_doubts(),
            known: self.replay.reports_on(check),
        })
    }

    /// Returns the last check at which an order has differed, and a replica has not tested it.
    pub(super) fn unsettled_check(&self) -> Option<Index> {
        self.comparison.unsettled_check()
    }

    /// Returns whether a digest of the replay at the start is still being computed.
    pub(super) fn awaits_replay_digest(&self) -> bool {
        self.replay.awaits_digest(&self.comparison)
    }
}

#[cfg(test)]
mod search;
