//! Errors for rejected membership changes and leadership transfers, with the codes and messages of
//! etcd where it has them.

use kontiki::kontiki_core::ChangeError;
use kontiki::membership::TransferLeadershipError;
use tonic::{Code, Status};

/// Returns the error for a rejected membership change.
pub(crate) fn change(reason: ChangeError) -> Status {
    use ChangeError as E;
    use Code::{Aborted, FailedPrecondition, InvalidArgument, NotFound, Unavailable};
    let (code, words) = match reason {
        E::UnknownMember(_) | E::RemovedMember(_) => (NotFound, "member not found"),
        E::DuplicateMember(_) => (FailedPrecondition, "member ID already exist"),
        E::DuplicateAddress(_) => (FailedPrecondition, "Peer URLs already exists"),
        E::AddressTooLong(_) => (InvalidArgument, "given member URLs are invalid"),
        E::MetadataTooLong(_) => (InvalidArgument, "the metadata of the member is too long"),
        E::NoVoterLeft => {
            (FailedPrecondition, "re-configuration failed due to not enough started members")
        }
        E::NotLearner(_) => (FailedPrecondition, "can only promote a learner member"),
        E::LearnerLags(_) => {
            (FailedPrecondition, "can only promote a learner member which is in sync with leader")
        }
        E::NoLiveQuorum => (Unavailable, "unhealthy cluster"),
        E::NotExpected { .. } => return custom(Aborted, reason),
        E::Replacing => {
            let command = "kontiki member cancel";
            return custom(FailedPrecondition, format_args!("{reason} with {command}"));
        }
        E::InProgress
        | E::TooManyMembers
        | E::Contradiction(_)
        | E::NotVoter(_)
        | E::NothingChanges
        | E::TooEarly => return custom(FailedPrecondition, reason),
    };
    Status::new(code, format!("etcdserver: {words}"))
}

/// Returns the error for a failed leadership transfer.
pub(crate) fn transfer(reason: &TransferLeadershipError) -> Status {
    use TransferLeadershipError as E;
    match reason {
        E::UnknownMember(_) | E::NotVoter(_) => bad_target(),
        E::Failed(_) => {
            // Clients do not retry this code automatically. etcd uses it too.
            Status::unknown("etcdserver: request timed out, leader transfer took too long")
        }
        other => custom(Code::FailedPrecondition, other),
    }
}

/// Returns an error that etcd does not have.
fn custom(code: Code, reason: impl std::fmt::Display) -> Status {
    Status::new(code, format!("etcdserver: {reason}"))
}

/// The requested member cannot become the leader.
pub(crate) fn bad_target() -> Status {
    Status::failed_precondition("etcdserver: bad leader transferee")
}

/// The requested action does not exist. The code is that of etcd.
pub(crate) fn unknown_method() -> Status {
    Status::unknown("etcdserver: unknown method")
}

/// The given peer URLs are invalid.
pub(crate) fn bad_urls() -> Status {
    Status::invalid_argument("etcdserver: given member URLs are invalid")
}

/// The outcome of the request is unknown, and this node has a new leader.
pub(crate) fn leader_replaced() -> Status {
    Status::unavailable("etcdserver: request timed out, possibly due to previous leader failure")
}

/// This node is not the leader, so the request had no effect.
pub(crate) fn not_leader() -> Status {
    Status::failed_precondition("etcdserver: not leader")
}
