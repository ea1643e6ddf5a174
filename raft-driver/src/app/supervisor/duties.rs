//! The effects that a supervisor asks of its engine, and the duties to join, to report and to vote.
//!
//! Each [`Duty`] has at most one [`Effect`] in progress, and the engine reports its [`EffectResult`]. An effect is
//! computed when the engine asks for it, so none is outdated before it begins. A new effect of a duty ends the
//! pause of that duty. No duty begins before the replica has caught up.

use kontiki_values::digest::Digest;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Index;

use super::Supervisor;
use super::evidence::Evidence;
use super::standing::{Divergence, Standing};
use super::veto::RejectReply;
use crate::app::entry::skip_vote::SkipVote;
use crate::app::entry::{Control, Digests, Roster};

/// The size of a report without its fields, and of each field, at most.
const REPORT_BYTES: usize = 40;
const FIELD_BYTES: usize = 18;
/// The time for which a node waits for the reports of others, besides the time for their digests.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// One of the activities that run beside each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Duty {
    /// Lets a started replica serve once it was compared with the group.
    Join,
    /// Proposes the digests of the replica, and a check for a new state.
    Report,
    /// Rejects the commands that have panicked.
    Reject,
    /// Confirms the commands that the replica has executed late.
    Confirm,
    /// Votes for the commands that an operator skips.
    Skip,
    /// Replaces a diverged state.
    Repair,
    /// Keeps the next repair back.
    Rest,
}

/// A step that the engine performs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Wake the calls that wait for the replica to join.
    Serve,
    /// Propose these entries, and wait until they are applied here.
    Propose(Vec<Bytes>),
    /// Propose a check, likewise.
    Check,
    /// Propose this entry, and show the committed entries to the supervisor until the command is confirmed.
    Confirm {
        command: Index,
        entry: Bytes,
    },
    /// Ask all other members whether these commands may be rejected.
    Poll(Vec<Index>),
    /// Log this reason, and transfer the leadership if this node leads.
    StepDown(Divergence),
    /// Ask one member after the other for its state, and install the first.
    Fetch,
    /// Call `Replica::keep_state`.
    KeepState,
    Pause(Pause),
}

/// The reason for a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Pause {
    /// A proposal has failed.
    Retry,
    /// A majority should confirm the state of a started replica. Its members may be slow, or unable to.
    Confirmation,
    /// The node that has the caller of a command usually rejects it. Or members have not reached the command yet.
    Caller,
    /// A member that has executed a command should report.
    Reports,
    /// This member should vote for the skip of this command.
    Vote { index: Index, member: u64 },
    /// No member has sent its state.
    Source,
    /// A replica that diverges again has a cause that persists, and would give wrong answers after every repair.
    Rest,
}

/// The result of an effect.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
pub enum EffectResult {
    Done,
    /// A proposal has failed. It may still be appended.
    Failed,
    /// The replies that have arrived in time, by member.
    Polled(Vec<(u64, RejectReply)>),
    /// No member has sent its state. These have refused because they are not sound either.
    NotFetched(Vec<(u64, Evidence)>),
}

/// The facts of the engine on which effects depend.
pub struct Surroundings {
    pub roster: Roster,
    /// The version of the app that this node runs.
    pub version: u32,
    pub entry_bytes_max: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Joining {
    #[default]
    CatchingUp,
    /// The replica has applied all that the group had committed at this index, after its start.
    CaughtUp(Index),
    Joined,
}

/// The progress of each duty.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Lanes([Lane; Duty::ALL.len()]);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    #[default]
    Free,
    /// The outcome of the effect must come first.
    Working,
    Pausing,
    Failed,
}

impl Duty {
    pub const ALL: [Self; 7] = [
        Self::Join,
        Self::Report,
        Self::Reject,
        Self::Confirm,
        Self::Skip,
        Self::Repair,
        Self::Rest,
    ];
}

impl Pause {
    /// Returns its length on a node whose digests take this time.
    pub fn length(self, call_timeout: Duration, digest_time: Duration) -> Duration {
        match self {
            Self::Retry | Self::Caller => Duration::from_millis(50),
            Self::Confirmation => REPORT_TIMEOUT + 3 * digest_time,
            // The responses that wait meanwhile must not time out.
            Self::Reports => REPORT_TIMEOUT.min(call_timeout / 3) + 3 * digest_time,
            Self::Vote { .. } => REPORT_TIMEOUT,
            Self::Source => Duration::from_secs(1),
            Self::Rest => Duration::from_secs(600),
        }
    }
}

impl Supervisor {
    /// Notes that the replica has applied all that the group had committed at its start, up to this index.
    pub fn on_caught_up(&mut self, index: Index) {
        if self.joining == Joining::CatchingUp {
            self.joining = Joining::CaughtUp(index);
            self.earlier_runs.on_caught_up(index);
            self.review_undecided();
        }
    }

    /// Notes that the engine has dropped all effects in progress.
    pub fn on_effects_dropped(&mut self) {
        self.lanes = Lanes::default();
    }

    /// Returns whether any duty but `Join` has work, or state that it must keep for later.
    pub fn has_duties(&self) -> bool {
        *self.standing() != Standing::Sound
            || self.undecided().next().is_some()
            || self.unreported().is_some()
            || self.owes_check
            || !self.is_confirmed(self.confirming.wanted)
            || !self.repairing.is_idle()
    }

    /// Returns the next effect of a duty, if one is due.
    pub fn next_effect(&mut self, duty: Duty, around: &Surroundings) -> Option<Effect> {
        let mut lane = self.lanes.0[duty as usize];
        if lane == Lane::Working || self.joining == Joining::CatchingUp {
            return None;
        }
        if lane == Lane::Failed {
            self.lanes.0[duty as usize] = Lane::Working;
            return Some(Effect::Pause(Pause::Retry));
        }
        let effect = match duty {
            Duty::Join => self.next_to_join(lane),
            Duty::Report if self.owes_check => Some(Effect::Check),
            Duty::Report => {
                let report = self.report(around.version, around.entry_bytes_max);
                report.map(|report| Effect::Propose(vec![report.encode()]))
            }
            Duty::Reject => self.next_to_reject(&mut lane, around.version),
            Duty::Confirm => self.next_to_confirm(around.version),
            Duty::Skip => self.next_to_skip(lane, &around.roster),
            Duty::Repair => self.next_to_repair(lane),
            Duty::Rest => self.repairing.next_to_rest(lane),
        };
        self.lanes.0[duty as usize] = match effect {
            None => lane,
            Some(Effect::Pause(_)) => Lane::Pausing,
            Some(_) => Lane::Working,
        };
        effect
    }

    /// Notes the outcome of the last effect of a duty.
    pub fn on_outcome(&mut self, duty: Duty, outcome: EffectResult, around: &Surroundings) {
        let next = if outcome == EffectResult::Failed { Lane::Failed } else { Lane::Free };
        let has_paused = std::mem::replace(&mut self.lanes.0[duty as usize], next) == Lane::Pausing;
        match (duty, outcome) {
            (Duty::Join, _) => self.joining = Joining::Joined,
            (Duty::Reject, EffectResult::Polled(replies)) => {
                self.on_polled(&replies, &around.roster)
            }
            (Duty::Reject, EffectResult::Failed) => self.polling.on_failed(),
            (Duty::Reject, _) if has_paused => self.polling.on_paused(),
            (Duty::Repair, EffectResult::NotFetched(refusals)) => {
                self.on_not_fetched(&refusals, around);
            }
            (Duty::Repair, _) => self.repairing.on_done(),
            (Duty::Rest, _) => self.repairing.on_rested(),
            (Duty::Report | Duty::Reject | Duty::Confirm | Duty::Skip, _) => {}
        }
    }

    /// Returns the check on which this node should report.
    pub(in crate::app) fn unreported(&self) -> Option<Index> {
        self.comparison.unreported(self.undecided().next()).map(|(check, ..)| check)
    }

    /// Returns the report that this node should propose, with at most `bytes_max`.
    ///
    /// A report says that every earlier command was executed, unless the log has rejected it. So it names a
    /// check before the first undecided panic.
    pub(in crate::app) fn report(&self, version: u32, bytes_max: usize) -> Option<Control> {
        let (check, state) = self.comparison.unreported(self.undecided().next())?;
        self.report_on(check.0, state.clone(), version, bytes_max)
    }

    pub(super) fn report_on(
        &self,
        check: u64,
        mut state: Digest,
        version: u32,
        bytes_max: usize,
    ) -> Option<Control> {
        state.truncate(bytes_max.saturating_sub(REPORT_BYTES) / FIELD_BYTES);
        let digests = Digests::new(state, self.fetched);
        Some(Control::Report { node: self.comparison.node()?, version, check, digests })
    }

    fn next_to_join(&mut self, lane: Lane) -> Option<Effect> {
        let Joining::CaughtUp(index) = self.joining else { return None };
        if self.awaits_replay_digest() {
            return None;
        }
        if self.confirmed() > index || !self.is_founded {
            self.joining = Joining::Joined;
            return Some(Effect::Serve);
        }
        lane.pause(Pause::Confirmation)
    }

    /// Votes for each open [skip](super::skips), and rejects its command once all members have voted.
    fn next_to_skip(&self, lane: Lane, roster: &Roster) -> Option<Effect> {
        let node = self.comparison.node()?;
        let mut entries = Vec::new();
        let mut awaited = None;
        for skip in self.undecided().filter_map(|index| self.skips.get(index)) {
            let index = skip.index;
            let is_missing = |member: &u64| !skip.voters.contains(member);
            if is_missing(&node) {
                entries.push(SkipVote { index, member: node }.encode());
            } else if let Some(member) = roster.members().find(is_missing) {
                awaited.get_or_insert(Pause::Vote { index, member });
            } else {
                entries.push(Control::Reject { index: index.0 }.encode());
            }
        }
        if entries.is_empty() { lane.pause(awaited?) } else { Some(Effect::Propose(entries)) }
    }
}

impl Lane {
    /// Returns the effect of a pause, unless the duty pauses already.
    pub(super) fn pause(self, pause: Pause) -> Option<Effect> {
        (self != Self::Pausing).then_some(Effect::Pause(pause))
    }
}
