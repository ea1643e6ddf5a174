//! The error of a query.

use kontiki_core::GroupId;
use kontiki_driver::codec::CodecError;

use super::{Retry, error_from, lost, no_group};

/// The reason why a query has no answer. Queries change nothing, so a retry does no harm.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// No replica has answered within the call timeout. The text has the last failure.
    #[error("the query has no answer: {0}")]
    Unavailable(String),
    /// The replicas do not know the query or its argument, it has panicked, it exceeds a limit, or
    /// its stale read has an [unknown index](super::ReadError::UnknownIndex).
    #[error("the query {name:?} was refused: {reason}")]
    Refused {
        /// The name of the query.
        name: String,
        /// The cause.
        reason: String,
    },
    /// The argument cannot be encoded, or the answer cannot be decoded.
    #[error(
        "cannot encode the argument of the query, or decode its answer: {0}; use the same types \
         as the group"
    )]
    Codec(CodecError),
    /// The group was never created, or was removed.
    #[error("{}", no_group(*.0))]
    NoGroup(GroupId),
    /// No host has a replica of the group any more.
    #[error("{}", lost(*.0))]
    Lost(GroupId),
    /// The group runs another `App`.
    #[error("group {group} runs {app}; call it with that type")]
    OtherApp {
        /// The group.
        group: GroupId,
        /// The name of its `App`.
        app: String,
    },
    /// This node or host has stopped.
    #[error("this node has stopped; use another one")]
    Stopped,
}

error_from!(QueryError);

impl QueryError {
    /// Returns whether a retry is useful. It is always safe.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Unavailable(_) => Retry::Later,
            Self::Stopped => Retry::Elsewhere,
            Self::Refused { .. }
            | Self::Codec(_)
            | Self::NoGroup(_)
            | Self::Lost(_)
            | Self::OtherApp { .. } => Retry::Never,
        }
    }
}
