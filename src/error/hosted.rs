//! Rewrites the errors of a hosted group, so that they name hosts instead of members. The id of a
//! member also counts the earlier members on its host, which means nothing to an operator.

use kontiki_core::{ChangeError, NodeId};

use super::{
    ChangeMembershipError, ExecuteError, NotExecuted, ProposeError, ReadError, SnapshotError,
    TransferLeadershipError,
};

/// An error that may contain the id of a member.
pub(crate) trait NamesMember {
    fn member(&mut self) -> Option<&mut NodeId> {
        None
    }
}

impl NamesMember for ExecuteError {}
impl NamesMember for NotExecuted {}
impl NamesMember for SnapshotError {}

impl NamesMember for ProposeError {
    fn member(&mut self) -> Option<&mut NodeId> {
        if let Self::NotLeader { leader } = self { leader.as_mut() } else { None }
    }
}

impl NamesMember for ReadError {
    fn member(&mut self) -> Option<&mut NodeId> {
        if let Self::NoLeader { leader } = self { leader.as_mut() } else { None }
    }
}

impl NamesMember for ChangeMembershipError {
    fn member(&mut self) -> Option<&mut NodeId> {
        use ChangeError as E;
        match self {
            Self::NotLeader { leader } => leader.as_mut(),
            Self::Refused(
                E::UnknownMember(id)
                | E::DuplicateMember(id)
                | E::RemovedMember(id)
                | E::DuplicateAddress(id)
                | E::AddressTooLong(id)
                | E::MetadataTooLong(id)
                | E::Contradiction(id)
                | E::NotLearner(id)
                | E::NotVoter(id)
                | E::LearnerLags(id),
            ) => Some(id),
            _ => None,
        }
    }
}

impl NamesMember for TransferLeadershipError {
    fn member(&mut self) -> Option<&mut NodeId> {
        match self {
            Self::NotLeader { leader } => leader.as_mut(),
            Self::UnknownMember(id) | Self::NotVoter(id) | Self::Lags(id) | Self::Failed(id) => {
                Some(id)
            }
            _ => None,
        }
    }
}
