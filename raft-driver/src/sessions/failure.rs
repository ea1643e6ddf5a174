//! Retry classification: decides whether an entry without an answer gets another attempt.
//!
//! **A failure means that the entry was not executed and never will be, unless it is `Unknown`.** After an
//! attempt with an unknown outcome, an entry is *in doubt*. It ends as `Unknown` if its time runs out or no
//! retry can help. A later refusal does not remove the doubt.

use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Refusal;

use crate::outcome::RequestResult;

/// The pause before entries are proposed again. It is short against an election, and long against a refusal.
pub const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The response to a command, or the reason why it has none.
pub type CommandResult<F> = Result<Bytes, F>;

/// The reason why an attempt has no answer.
// Hosts exchange it in bincode, so the order of the variants is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum NoAnswer {
    /// The entry may be applied, now or later.
    Unknown,
    /// The attempt has waited for a leader for as long as it may.
    NoLeader,
    /// The leader has changed or is about to.
    LeaderChanged,
    /// Too many entries are pending.
    Overloaded,
    /// The entry exceeds the limit.
    TooLarge,
    /// The node has stopped.
    Stopped,
}

impl From<&RequestResult> for NoAnswer {
    fn from(result: &RequestResult) -> Self {
        match result {
            RequestResult::Refused(Refusal::NotLeader { .. }) => Self::NoLeader,
            RequestResult::Refused(Refusal::Transferring) | RequestResult::Superseded => {
                Self::LeaderChanged
            }
            RequestResult::Refused(Refusal::TooLarge) => Self::TooLarge,
            RequestResult::Refused(Refusal::StorageFailed) | RequestResult::Stopped => {
                Self::Stopped
            }
            RequestResult::Refused(_) => Self::Overloaded,
            _ => Self::Unknown,
        }
    }
}

/// The reason why an attempt has no answer: a [`NoAnswer`], or a more exact reason of the engine.
pub trait Failure: From<NoAnswer> + Clone {
    /// Returns whether the command gets another attempt.
    fn retry(&self) -> Retry;

    /// Returns whether the group has refused the attempt because it has too much work.
    fn is_overload(&self) -> bool {
        false
    }
}

/// The use of another attempt after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The entry may have been applied, and only another attempt can tell.
    Needed,
    /// The entry was not applied, and another attempt may succeed.
    Useful,
    /// The entry was not applied. Only the unknown outcome of an earlier attempt is worth another one.
    IfInDoubt,
    /// The entry was not applied, and will not be.
    Never,
}

/// The state of one entry across its attempts.
#[derive(Clone, Debug)]
pub enum Progress<F> {
    /// No attempt so far can have reached the log.
    Open,
    /// The log may hold the entry.
    InDoubt,
    /// The entry gets no further attempt.
    Ended(CommandResult<F>),
}

impl Failure for NoAnswer {
    fn retry(&self) -> Retry {
        match self {
            Self::Unknown => Retry::Needed,
            Self::LeaderChanged | Self::Overloaded => Retry::Useful,
            Self::NoLeader => Retry::IfInDoubt,
            Self::TooLarge | Self::Stopped => Retry::Never,
        }
    }

    fn is_overload(&self) -> bool {
        *self == Self::Overloaded
    }
}

impl<F: Failure> Progress<F> {
    /// Handles an attempt of an open entry that has failed with so much time left before its deadline.
    pub fn on_failure(&mut self, failure: F, time_left: Duration) {
        let is_in_doubt = matches!(self, Self::InDoubt) || failure.retry() == Retry::Needed;
        let can_help = match failure.retry() {
            Retry::Needed | Retry::Useful => true,
            Retry::IfInDoubt => is_in_doubt,
            Retry::Never => false,
        };
        if !can_help || time_left <= RETRY_AFTER {
            *self = Self::Ended(Err(if is_in_doubt { NoAnswer::Unknown.into() } else { failure }));
        } else if is_in_doubt {
            *self = Self::InDoubt;
        }
    }

    pub(super) fn is_open(&self) -> bool {
        !matches!(self, Self::Ended(_))
    }
}
