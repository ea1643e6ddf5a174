//! Converts the reason why a leader has refused a forwarded request to and from protobuf.
//!
//! The core's nested errors become one flat code and one number, the *subject*: the member that the
//! error names, the index of the configuration in force, or zero. Decoding never guesses: it fails
//! for an unknown code, and for a code that lacks its member.

use kontiki_core::{ChangeError, Index, NodeId, Refusal, TransferError};

use super::proto::{self, refusal::Reason};

pub(crate) fn encode(refusal: Refusal) -> proto::Refusal {
    use {ChangeError as C, TransferError as T};
    let (reason, member) = match refusal {
        Refusal::NotLeader { leader } => (Reason::NotLeader, leader),
        Refusal::Overloaded => (Reason::Overloaded, None),
        Refusal::TooLarge => (Reason::TooLarge, None),
        Refusal::StorageFailed => (Reason::StorageFailed, None),
        Refusal::Transferring => (Reason::Transferring, None),
        Refusal::Change(reason) => match reason {
            C::UnknownMember(id) => (Reason::UnknownMember, Some(id)),
            C::DuplicateMember(id) => (Reason::DuplicateMember, Some(id)),
            C::RemovedMember(id) => (Reason::RemovedMember, Some(id)),
            C::DuplicateAddress(id) => (Reason::DuplicateAddress, Some(id)),
            C::AddressTooLong(id) => (Reason::AddressTooLong, Some(id)),
            C::MetadataTooLong(id) => (Reason::MetadataTooLong, Some(id)),
            C::TooManyMembers => (Reason::TooManyMembers, None),
            C::Contradiction(id) => (Reason::Contradiction, Some(id)),
            C::NoVoterLeft => (Reason::NoVoterLeft, None),
            C::NotLearner(id) => (Reason::NotLearner, Some(id)),
            C::NotVoter(id) => (Reason::NotVoter, Some(id)),
            C::LearnerLags(id) => (Reason::LearnerLags, Some(id)),
            C::InProgress => (Reason::InProgress, None),
            C::Replacing => (Reason::Replacing, None),
            C::NotExpected { in_force } => {
                return proto::Refusal { reason: Reason::NotExpected.into(), subject: in_force.0 };
            }
            C::TooEarly => (Reason::TooEarly, None),
            C::NoLiveQuorum => (Reason::NoLiveQuorum, None),
            C::NothingChanges => (Reason::NothingChanges, None),
        },
        Refusal::Transfer(reason) => match reason {
            T::UnknownMember(id) => (Reason::TransferUnknownMember, Some(id)),
            T::NotVoter(id) => (Reason::TransferNotVoter, Some(id)),
            T::Lags(id) => (Reason::TransferLags, Some(id)),
            T::InProgress => (Reason::TransferInProgress, None),
            T::NoSuitableVoter => (Reason::TransferNobodyElse, None),
            T::Failed(id) => (Reason::TransferFailed, Some(id)),
        },
    };
    proto::Refusal { reason: reason.into(), subject: member.map_or(0, NodeId::get) }
}

/// Returns `None` if the reason is unknown, or if the member that it requires is missing.
pub(crate) fn decode(wire: proto::Refusal) -> Option<Refusal> {
    use {ChangeError as C, TransferError as T};
    let member = NodeId::new(wire.subject);
    Some(match Reason::try_from(wire.reason).ok()? {
        Reason::Unspecified => return None,
        Reason::NotLeader => Refusal::NotLeader { leader: member },
        Reason::Overloaded => Refusal::Overloaded,
        Reason::TooLarge => Refusal::TooLarge,
        Reason::StorageFailed => Refusal::StorageFailed,
        Reason::Transferring => Refusal::Transferring,
        Reason::UnknownMember => Refusal::Change(C::UnknownMember(member?)),
        Reason::DuplicateMember => Refusal::Change(C::DuplicateMember(member?)),
        Reason::RemovedMember => Refusal::Change(C::RemovedMember(member?)),
        Reason::DuplicateAddress => Refusal::Change(C::DuplicateAddress(member?)),
        Reason::AddressTooLong => Refusal::Change(C::AddressTooLong(member?)),
        Reason::MetadataTooLong => Refusal::Change(C::MetadataTooLong(member?)),
        Reason::TooManyMembers => Refusal::Change(C::TooManyMembers),
        Reason::Contradiction => Refusal::Change(C::Contradiction(member?)),
        Reason::NoVoterLeft => Refusal::Change(C::NoVoterLeft),
        Reason::NotLearner => Refusal::Change(C::NotLearner(member?)),
        Reason::NotVoter => Refusal::Change(C::NotVoter(member?)),
        Reason::LearnerLags => Refusal::Change(C::LearnerLags(member?)),
        Reason::InProgress => Refusal::Change(C::InProgress),
        Reason::Replacing => Refusal::Change(C::Replacing),
        Reason::NotExpected => Refusal::Change(C::NotExpected { in_force: Index(wire.subject) }),
        Reason::TooEarly => Refusal::Change(C::TooEarly),
        Reason::NoLiveQuorum => Refusal::Change(C::NoLiveQuorum),
        Reason::NothingChanges => Refusal::Change(C::NothingChanges),
        Reason::TransferUnknownMember => Refusal::Transfer(T::UnknownMember(member?)),
        Reason::TransferNotVoter => Refusal::Transfer(T::NotVoter(member?)),
        Reason::TransferLags => Refusal::Transfer(T::Lags(member?)),
        Reason::TransferInProgress => Refusal::Transfer(T::InProgress),
        Reason::TransferNobodyElse => Refusal::Transfer(T::NoSuitableVoter),
        Reason::TransferFailed => Refusal::Transfer(T::Failed(member?)),
    })
}
