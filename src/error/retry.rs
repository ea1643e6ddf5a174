//! Says for each error whether a retry is safe and useful.
//!
//! The matches name every variant of these errors, so a new one cannot be forgotten.

use kontiki_core::ChangeError;

use super::{
    ActivateError, ChangeMembershipError, ExecuteError, NotExecuted, ProposeError, ReadError,
    Refused, SnapshotError, TransferLeadershipError,
};

/// The answer of an error to the question whether to repeat the call.
///
/// ```
/// # use kontiki::{ExecuteError, Retry};
/// fn http_status(error: &ExecuteError, has_key: bool) -> u16 {
///     match error.retry() {
///         Retry::Later | Retry::Elsewhere => 503,
///         Retry::IfIdempotent if has_key => 503,
///         _ => 500,
///     }
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias("is_retryable", "transient", "retriable"))]
pub enum Retry {
    /// A retry is safe, and may succeed after a pause.
    Later,
    /// A retry is safe, but this node does not serve. Use another one.
    Elsewhere,
    /// The call may have taken effect, or still may. Retry only if it has an idempotency key, or if
    /// a second effect does no harm.
    IfIdempotent,
    /// The call has taken effect, or fails again until the cause in the message is corrected.
    Never,
}

impl ExecuteError {
    /// Returns whether a retry is safe and useful.
    pub fn retry(&self) -> Retry {
        match self {
            Self::NotExecuted(reason) => reason.retry(),
            Self::Unknown => Retry::IfIdempotent,
            Self::Executed(_) => Retry::Never,
        }
    }
}

impl NotExecuted {
    /// Returns whether a retry is useful. It is always safe.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Unavailable
            | Self::AwaitsFounders(_)
            | Self::Unreachable(_)
            | Self::Overloaded
            | Self::Behind { .. }
            | Self::Interrupted
            | Self::KeysFull => Retry::Later,
            Self::Stopped | Self::Diverged(_) | Self::ReplicaDown(_) => Retry::Elsewhere,
            Self::TooLarge
            | Self::Rejected(_)
            | Self::Encode(_)
            | Self::Inactive { .. }
            | Self::Unreadable { .. }
            | Self::NotUpgraded
            | Self::NoGroup(_)
            | Self::OtherApp { .. }
            | Self::Lost(_)
            | Self::Refused(_)
            | Self::InvalidKey
            | Self::KeyReused => Retry::Never,
        }
    }
}

impl ReadError {
    /// Returns where a retry is useful. It is always safe.
    pub fn retry(&self) -> Retry {
        match self {
            Self::NoLeader { .. } | Self::Overloaded | Self::TimedOut => Retry::Later,
            Self::Stopped | Self::Diverged(_) | Self::ReplicaDown(_) => Retry::Elsewhere,
            Self::UnknownIndex { .. } => Retry::Never,
        }
    }
}

impl ProposeError {
    /// Returns whether a retry is safe and useful.
    pub fn retry(&self) -> Retry {
        match self {
            Self::NotLeader { leader: None }
            | Self::Refused(Refused::Overloaded | Refused::Superseded | Refused::Transferring) => {
                Retry::Later
            }
            // A node that forwards no proposals would refuse each retry.
            Self::NotLeader { leader: Some(_) } | Self::Stopped | Self::ReplicaDown(_) => {
                Retry::Elsewhere
            }
            Self::Unknown => Retry::IfIdempotent,
            Self::Refused(Refused::TooLarge) => Retry::Never,
        }
    }
}

impl ActivateError {
    /// Returns whether a retry is useful. It is always safe.
    pub fn retry(&self) -> Retry {
        match self {
            // A member that has just been upgraded reports its version a moment later.
            Self::Behind { .. } | Self::Call(ExecuteError::Unknown) => Retry::Later,
            Self::Call(error) => error.retry(),
            Self::Superseded { .. } => Retry::Never,
        }
    }
}

impl ChangeMembershipError {
    /// Returns whether a retry is safe and useful.
    pub fn retry(&self) -> Retry {
        match self {
            Self::NotLeader { .. } | Self::Busy | Self::HostSilent { .. } => Retry::Later,
            Self::Refused(reason) if is_temporary(reason) => Retry::Later,
            Self::Stopped | Self::ReplicaDown(_) => Retry::Elsewhere,
            Self::Unknown => Retry::IfIdempotent,
            Self::Refused(_) | Self::HostInUse { .. } => Retry::Never,
        }
    }
}

impl TransferLeadershipError {
    /// Returns whether a retry is safe and useful.
    pub fn retry(&self) -> Retry {
        match self {
            Self::NotLeader { .. }
            | Self::Lags(_)
            | Self::InProgress
            | Self::NoSuitableVoter
            | Self::Failed(_)
            | Self::Busy => Retry::Later,
            Self::Stopped | Self::ReplicaDown(_) => Retry::Elsewhere,
            Self::TimedOut => Retry::IfIdempotent,
            Self::UnknownMember(_) | Self::NotVoter(_) => Retry::Never,
        }
    }
}

impl SnapshotError {
    /// Returns whether a retry is useful. It is always safe.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Failed | Self::Busy => Retry::Later,
            Self::Stopped | Self::ReplicaDown(_) => Retry::Elsewhere,
            Self::NothingNew { .. } => Retry::Never,
        }
    }
}

fn is_temporary(reason: &ChangeError) -> bool {
    use ChangeError::*;
    matches!(reason, LearnerLags(_) | InProgress | Replacing | TooEarly | NoLiveQuorum)
}
