//! Decides when a diverged replica fetches the state of a sound member.
//!
//! A diverged leader first tries to transfer its leadership. The [`Remedy`] then decides:
//! - `Repair` (its digest differs): at once, but no sooner than ten minutes after the last `Repair` or `Adopt`.
//! - `Adopt` (the group has decided for another outcome) and `Rebuild` (its state is lost): at once.
//! - `Release` (this release executes old entries differently): never, because no state would help.
//!
//! One race leaves no sound member. A replica with a wrong state executes a command on which the others panic.
//! Its report *overrules* them, while their earlier reports *outvote* it. **The overruled replicas keep their
//! state if they are a majority, and every other member says that it is outvoted, including the one that has
//! overruled them.** No member that serves has executed the command then. A replica whose
//! [earlier run](super::earlier_runs) may have executed it does not count as overruled. A vote that is missing for that comes from the [evidence](super::evidence).
//! The wrong replica may be repaired before its report is applied. That report then makes it say again that it is outvoted.

use bytes::Bytes;
use kontiki_core::Index;

use super::duties::{Effect, Lane, Pause, Surroundings};
use super::evidence::Evidence;
use super::standing::{Cause, Remedy, Standing};
use super::{Replacement, Supervisor};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Repairing {
    stage: Stage,
    rest: Rest,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    /// The replica has not stepped down for a divergence.
    #[default]
    Sound,
    Diverged,
    Replacing {
        needs_rest: bool,
    },
    Refused,
    /// No member has sent its state, and a dispute lacks this report.
    Seconding(Box<Bytes>),
    /// No member has a better state.
    Keeping,
}

/// The time after a repair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Rest {
    #[default]
    Over,
    Due,
    Begun,
}

impl Supervisor {
    /// Returns the cause for which this replica has diverged.
    pub fn cause(&self) -> Option<Cause> {
        let Standing::Diverged(divergence) = self.standing() else { return None };
        Some(divergence.cause)
    }

    /// Ends the divergence of an overruled replica, as if it had fetched its own state. Returns the index of
    /// that state.
    pub(in crate::app) fn keep_state(&mut self) -> Option<Index> {
        let Some(Cause::Overruled { .. }) = self.cause() else { return None };
        let index = self.reached();
        let rejections = self.rejections.clone();
        self.on_replaced(index, Replacement::Repair, rejections, self.is_founded);
        Some(index)
    }

    pub(super) fn next_to_repair(&mut self, lane: Lane) -> Option<Effect> {
        let Repairing { stage, rest } = &mut self.repairing;
        let Standing::Diverged(divergence) = &self.comparison.result().0 else {
            *stage = Stage::Sound;
            return None;
        };
        let is_due = match divergence.remedy {
            Remedy::Release => false,
            Remedy::Repair => *rest == Rest::Over,
            Remedy::Adopt | Remedy::Rebuild => true,
        };
        match std::mem::replace(stage, Stage::Diverged) {
            Stage::Sound => Some(Effect::StepDown(divergence.clone())),
            Stage::Refused => Some(Effect::Pause(Pause::Source)),
            Stage::Seconding(report) => {
                *stage = Stage::Refused;
                Some(Effect::Propose(vec![*report]))
            }
            Stage::Keeping => {
                *stage = Stage::Replacing { needs_rest: false };
                Some(Effect::KeepState)
            }
            Stage::Diverged | Stage::Replacing { .. } if is_due && lane == Lane::Free => {
                *stage = Stage::Replacing { needs_rest: divergence.remedy != Remedy::Rebuild };
                Some(Effect::Fetch)
            }
            Stage::Diverged | Stage::Replacing { .. } => None,
        }
    }

    pub(super) fn on_not_fetched(&mut self, refusals: &[(u64, Evidence)], around: &Surroundings) {
        let roster = &around.roster;
        let cause_of = |member| match refusals.iter().find(|(other, _)| *other == member) {
            Some((_, evidence)) => evidence.cause,
            None => self.cause().filter(|_| self.comparison.node() == Some(member)),
        };
        let is_overruled = |member| cause_of(member) == self.cause();
        let is_outvoted = |member| cause_of(member) == Some(Cause::Outvoted);
        let may_keep = matches!(self.cause(), Some(Cause::Overruled { reporter, .. }) if is_outvoted(reporter))
            && roster.is_majority(is_overruled)
            && roster.members().all(|member| is_overruled(member) || is_outvoted(member));
        self.repairing.stage = if may_keep {
            Stage::Keeping
        } else {
            self.second(refusals, around).map(Box::new).map_or(Stage::Refused, Stage::Seconding)
        };
    }
}

impl Repairing {
    pub(super) fn is_idle(&self) -> bool {
        self.stage == Stage::Sound && self.rest == Rest::Over
    }

    pub(super) fn on_done(&mut self) {
        if let Stage::Replacing { needs_rest } = self.stage {
            self.stage = Stage::Sound;
            if needs_rest {
                self.rest = Rest::Due;
            }
        }
    }

    pub(super) fn next_to_rest(&mut self, lane: Lane) -> Option<Effect> {
        match self.rest {
            Rest::Over => None,
            Rest::Begun => lane.pause(Pause::Rest),
            Rest::Due => {
                self.rest = Rest::Begun;
                Some(Effect::Pause(Pause::Rest))
            }
        }
    }

    pub(super) fn on_rested(&mut self) {
        if self.rest == Rest::Begun {
            self.rest = Rest::Over;
        }
    }
}
