//! Completes pending requests: each [`Caller`] waits for one result of the driver, which this
//! module converts to the public error type of its call.
//!
//! A proposal or a membership change is reported as refused only if the driver's result proves that
//! it had no effect. Any other failure becomes `Unknown`.

use kontiki_core::{Refusal, TransferError};
use kontiki_driver::{NoSnapshot, RequestResult};

use crate::clock::Clock;
use crate::engine::link::{ChangeCaller, ReadCaller, SnapshotCaller, TransferCaller};
use crate::engine::proposing::{OpenRuns, Seat};
use crate::engine::reads::ReadPermit;
use crate::error::{
    ChangeMembershipError, ProposeError, ReadError, Refused, SnapshotError, TransferLeadershipError,
};

/// A caller that waits for a result. Errors of its channel are ignored: the caller dropped its
/// receiver.
pub(crate) enum Caller {
    Propose(Seat),
    Read(ReadCaller),
    LeasedRead(ReadCaller),
    ChangeMembership(ChangeCaller),
    TransferLeadership(TransferCaller),
    Snapshot(SnapshotCaller),
    /// The engine itself, which transfers leadership before it stops.
    Node,
}

impl Caller {
    /// Reports the result of a request that was not applied here.
    pub(super) fn end<R>(self, result: RequestResult, runs: &mut OpenRuns<R>, clock: Clock) {
        match self {
            Self::Propose(seat) => runs.answer(seat, Err(propose_error(result))),
            Self::Read(caller) | Self::LeasedRead(caller) => {
                let _ = caller.send(match result {
                    RequestResult::Readable { index, until } => {
                        Ok(ReadPermit::new(index, until, clock))
                    }
                    other => Err(read_error(other)),
                });
            }
            Self::ChangeMembership(caller) => {
                let _ = caller.send(match result {
                    RequestResult::Changed(index) => Ok(index),
                    other => Err(change_error(other)),
                });
            }
            Self::TransferLeadership(caller) => {
                let _ = caller.send(match result {
                    RequestResult::Transferred(leader) => Ok(leader),
                    other => Err(transfer_error(other)),
                });
            }
            Self::Snapshot(caller) => {
                let _ = caller.send(match result {
                    RequestResult::Snapshot(Ok(last)) => Ok(last),
                    RequestResult::Snapshot(Err(NoSnapshot::NothingNew(last))) => {
                        Err(SnapshotError::NothingNew { last })
                    }
                    RequestResult::Refused(Refusal::Overloaded) => Err(SnapshotError::Busy),
                    RequestResult::Stopped => Err(SnapshotError::Stopped),
                    _ => Err(SnapshotError::Failed),
                });
            }
            Self::Node => {}
        }
    }
}

fn propose_error(result: RequestResult) -> ProposeError {
    match result {
        RequestResult::Refused(Refusal::NotLeader { leader }) => ProposeError::NotLeader { leader },
        RequestResult::Refused(Refusal::TooLarge) => ProposeError::Refused(Refused::TooLarge),
        RequestResult::Refused(Refusal::Transferring) => {
            ProposeError::Refused(Refused::Transferring)
        }
        RequestResult::Refused(Refusal::StorageFailed) | RequestResult::Stopped => {
            ProposeError::Stopped
        }
        RequestResult::Refused(Refusal::Overloaded | Refusal::Change(_) | Refusal::Transfer(_)) => {
            ProposeError::Refused(Refused::Overloaded)
        }
        RequestResult::Superseded => ProposeError::Refused(Refused::Superseded),
        RequestResult::Unknown
        | RequestResult::Readable { .. }
        | RequestResult::Changed(_)
        | RequestResult::Transferred(_)
        | RequestResult::Snapshot(_) => ProposeError::Unknown,
    }
}

fn read_error(result: RequestResult) -> ReadError {
    match result {
        RequestResult::Refused(Refusal::NotLeader { leader }) => ReadError::NoLeader { leader },
        RequestResult::Refused(Refusal::Overloaded | Refusal::TooLarge) => ReadError::Overloaded,
        RequestResult::Refused(Refusal::StorageFailed) | RequestResult::Stopped => {
            ReadError::Stopped
        }
        RequestResult::Refused(
            Refusal::Transferring | Refusal::Change(_) | Refusal::Transfer(_),
        )
        | RequestResult::Superseded
        | RequestResult::Unknown
        | RequestResult::Readable { .. }
        | RequestResult::Changed(_)
        | RequestResult::Transferred(_)
        | RequestResult::Snapshot(_) => ReadError::NoLeader { leader: None },
    }
}

fn change_error(result: RequestResult) -> ChangeMembershipError {
    match result {
        RequestResult::Refused(Refusal::NotLeader { leader }) => {
            ChangeMembershipError::NotLeader { leader }
        }
        RequestResult::Refused(Refusal::Change(reason)) => ChangeMembershipError::Refused(reason),
        RequestResult::Refused(Refusal::StorageFailed) | RequestResult::Stopped => {
            ChangeMembershipError::Stopped
        }
        RequestResult::Refused(
            Refusal::Overloaded | Refusal::TooLarge | Refusal::Transferring | Refusal::Transfer(_),
        )
        | RequestResult::Superseded => ChangeMembershipError::Busy,
        RequestResult::Unknown
        | RequestResult::Readable { .. }
        | RequestResult::Changed(_)
        | RequestResult::Transferred(_)
        | RequestResult::Snapshot(_) => ChangeMembershipError::Unknown,
    }
}

fn transfer_error(result: RequestResult) -> TransferLeadershipError {
    match result {
        RequestResult::Refused(Refusal::NotLeader { leader }) => {
            TransferLeadershipError::NotLeader { leader }
        }
        RequestResult::Refused(Refusal::Transfer(reason)) => match reason {
            TransferError::UnknownMember(id) => TransferLeadershipError::UnknownMember(id),
            TransferError::NotVoter(id) => TransferLeadershipError::NotVoter(id),
            TransferError::InProgress => TransferLeadershipError::InProgress,
            TransferError::Lags(id) => TransferLeadershipError::Lags(id),
            TransferError::NoSuitableVoter => TransferLeadershipError::NoSuitableVoter,
            TransferError::Failed(id) => TransferLeadershipError::Failed(id),
        },
        RequestResult::Refused(Refusal::Transferring) => TransferLeadershipError::InProgress,
        RequestResult::Refused(Refusal::Overloaded | Refusal::TooLarge | Refusal::Change(_))
        | RequestResult::Superseded => TransferLeadershipError::Busy,
        RequestResult::Refused(Refusal::StorageFailed) | RequestResult::Stopped => {
            TransferLeadershipError::Stopped
        }
        // The leader did not answer the forwarded request in time.
        RequestResult::Unknown
        | RequestResult::Readable { .. }
        | RequestResult::Changed(_)
        | RequestResult::Transferred(_)
        | RequestResult::Snapshot(_) => TransferLeadershipError::TimedOut,
    }
}
