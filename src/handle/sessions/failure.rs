//! Retry classification: the reason why a proposed entry has no result, and whether a retry is safe
//! or useful.
//!
//! The value is created where the cause is known. It reaches the caller unchanged, also through
//! other hosts.

use kontiki_driver::sessions::queue::{Failure, NoAnswer, Retry};

use super::Route;
use crate::error::{ExecuteError, NotExecuted, ProposeError, Refused};

#[derive(Clone, Debug)]
pub(crate) enum Unanswered {
    /// The entry may be applied, now or later.
    Unknown,
    /// The entry waits behind others. If its time runs out, it fails with the cause of their delay.
    Waiting,
    /// The entry was not applied. This is the reason unless another attempt succeeds.
    NotExecuted(Box<NotExecuted>, Retry),
}

impl Unanswered {
    /// Returns a failure that another attempt would not change.
    pub(crate) fn refused(reason: NotExecuted) -> Self {
        Self::NotExecuted(Box::new(reason), Retry::Never)
    }

    /// Returns a failure after which another attempt may succeed.
    pub(crate) fn postponed(reason: NotExecuted) -> Self {
        Self::NotExecuted(Box::new(reason), Retry::Useful)
    }

    /// Returns the error for the caller of a command that has ended in this way.
    pub(crate) fn explain(self, route: &dyn Route) -> ExecuteError {
        match self {
            Self::Unknown => ExecuteError::Unknown,
            Self::Waiting => route.explain(None).into(),
            Self::NotExecuted(reason, _) => route.explain(Some(*reason)).into(),
        }
    }
}

impl Failure for Unanswered {
    fn retry(&self) -> Retry {
        match self {
            Self::Unknown => Retry::Needed,
            Self::Waiting => Retry::Useful,
            Self::NotExecuted(_, retry) => *retry,
        }
    }

    fn is_overload(&self) -> bool {
        match self {
            Self::Unknown => false,
            Self::Waiting => true,
            Self::NotExecuted(reason, _) => **reason == NotExecuted::Overloaded,
        }
    }
}

impl From<NoAnswer> for Unanswered {
    fn from(failure: NoAnswer) -> Self {
        let reason = match failure {
            NoAnswer::Unknown => return Self::Unknown,
            NoAnswer::Overloaded => return Self::Waiting,
            NoAnswer::NoLeader | NoAnswer::LeaderChanged => NotExecuted::Unavailable,
            NoAnswer::TooLarge => NotExecuted::TooLarge,
            NoAnswer::Stopped => NotExecuted::Stopped,
        };
        Self::NotExecuted(Box::new(reason), failure.retry())
    }
}

impl From<ProposeError> for Unanswered {
    fn from(error: ProposeError) -> Self {
        Self::from(match error {
            ProposeError::Unknown => NoAnswer::Unknown,
            ProposeError::NotLeader { .. } => NoAnswer::NoLeader,
            ProposeError::Refused(Refused::Superseded | Refused::Transferring) => {
                NoAnswer::LeaderChanged
            }
            ProposeError::Refused(Refused::Overloaded) => NoAnswer::Overloaded,
            ProposeError::Refused(Refused::TooLarge) => NoAnswer::TooLarge,
            ProposeError::Stopped => NoAnswer::Stopped,
            ProposeError::ReplicaDown(down) => {
                return Self::refused(NotExecuted::ReplicaDown(down));
            }
        })
    }
}
