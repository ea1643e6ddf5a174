//! The gate: the one rule by which calls begin, and responses, reads and snapshots leave a replica.
//!
//! **A result leaves only once the group has decided every panic before it as this replica did.** Another member
//! may have executed such a command, and its state then replaces the one that gave the result. So a caller that
//! is told of a panic knows that the rejection is final. A result also waits while the others may be
//! [rejecting](super::confirmation) a command that this replica has executed.
//!
//! A read or a snapshot asks while it holds the lock of the state. Responses exist before they may leave, so they
//! are [`Held`].

use kontiki_core::Index;

use super::Supervisor;
use super::confirmation::Confirming;
use super::standing::{Divergence, Standing};

/// The purpose for which the state is used.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(test, derive(Hash))]
pub enum Claim {
    /// A new call begins.
    Call,
    /// The caller sees the effects of the entries up to this index, on a replica that may not have caught up.
    StaleRead { through: Index },
    /// The caller sees the effects of the entries up to this index.
    Read { through: Index },
    /// The same for responses, which a state of this epoch or a later one has computed. The commands up to `late`
    /// need a confirmation.
    Responses { epoch: u64, through: Index, late: Index },
    /// The state replaces the log, or the state of another member.
    Snapshot,
}

/// The reason why the gate does not open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Closed {
    /// The replica has not caught up with its group, or with the index of its state.
    Behind,
    /// The replay at the start was not compared with the reports from before the start yet.
    Unverified,
    /// The group has not decided on an earlier command that has panicked, or may have panicked elsewhere.
    Undecided,
    /// The group has not decided on a difference or a skip.
    Disputed(Divergence),
    /// The replica has diverged, and may stay so.
    Diverged(Divergence),
    /// The state that may have computed the responses is gone. A retry gets those of the group.
    Discarded,
}

/// Responses that only the gate releases.
pub struct Held<T> {
    value: T,
    claim: Claim,
}

impl Supervisor {
    /// Checks whether the state may be used for this purpose now.
    ///
    /// # Errors
    /// The gate is closed.
    pub fn admits(&self, claim: Claim) -> Result<(), Closed> {
        match self.standing() {
            Standing::Sound => {}
            Standing::Disputed(reason) => return Err(Closed::Disputed(reason.clone())),
            Standing::Diverged(reason) => return Err(Closed::Diverged(reason.clone())),
        }
        let is_undecided = |through| {
            self.undecided().next().is_some_and(|first| first <= through)
                || self.is_contested(through)
        };
        match claim {
            Claim::Call | Claim::Read { .. } if !self.has_joined() => Err(Closed::Behind),
            Claim::Read { through } | Claim::StaleRead { through } if is_undecided(through) => {
                Err(Closed::Undecided)
            }
            Claim::Responses { epoch, .. } if epoch != self.epoch => Err(Closed::Discarded),
            Claim::Responses { through, .. } if is_undecided(through) => Err(Closed::Undecided),
            Claim::Responses { late, .. } if !self.is_confirmed(late) => Err(Closed::Undecided),
            Claim::Snapshot if self.applied < self.fetched => Err(Closed::Behind),
            Claim::Snapshot if !self.replay.is_verified(self.applied, &self.comparison) => {
                Err(Closed::Unverified)
            }
            _ => Ok(()),
        }
    }

    /// Returns the epoch to remember before commands are proposed. The state can be replaced between two of them.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Holds the responses to applied commands, which were proposed in this epoch. The replica has applied the
    /// entries up to `late` too slowly to rely on its veto.
    pub fn hold<T>(&self, responses: T, epoch: u64, late: Index) -> Held<T> {
        Held { value: responses, claim: self.responses_since(epoch, late) }
    }

    /// Notes that a caller waits for these responses.
    pub fn on_held<T>(&mut self, held: &Held<T>) {
        if let Claim::Responses { late, .. } = held.claim {
            let Confirming { wanted, executed, .. } = &mut self.confirming;
            *wanted = late.min(*executed).max(*wanted);
        }
    }

    pub(super) fn responses_since(&self, epoch: u64, late: Index) -> Claim {
        let late = late.min(self.confirming.executed);
        Claim::Responses { epoch, through: self.reached(), late }
    }
}

impl Closed {
    /// Returns the difference from other members that closes the gate.
    pub fn divergence(&self) -> Option<&Divergence> {
        match self {
            Self::Disputed(divergence) | Self::Diverged(divergence) => Some(divergence),
            Self::Behind | Self::Unverified | Self::Undecided | Self::Discarded => None,
        }
    }
}

impl<T> Held<T> {
    /// Returns the responses.
    ///
    /// # Errors
    /// The gate is closed.
    pub fn open(self, supervisor: &Supervisor) -> Result<T, Box<(Self, Closed)>> {
        match supervisor.admits(self.claim) {
            Ok(()) => Ok(self.value),
            Err(closed) => Err(Box::new((self, closed))),
        }
    }

    /// Returns a fact about the responses that does not reach their callers.
    pub fn inspect<U>(&self, inspect: impl FnOnce(&T) -> U) -> U {
        inspect(&self.value)
    }

    /// Returns the rest of the value, after `withdraw` has removed all responses from it.
    pub fn withdraw(mut self, withdraw: impl FnOnce(&mut T)) -> T {
        withdraw(&mut self.value);
        self.value
    }
}
