//! The RPCs between hosts, and the requests of callers. Hosts send them through the transport of
//! the root group, whose members are the hosts.
//!
//! They are part of the peer protocol, in bincode. Append variants, and never change one: a host
//! that cannot decode an RPC replies [`Reply::Refused`], and so, in effect, does a node that is not
//! a host. The transport limits their size.
//!
//! Each RPC travels on one of two *lanes*, which do not wait for each other. Proposals, queries and
//! backups use the bulk lane, so that they cannot delay the other RPCs on the control lane.

mod bodies;
pub(super) mod run;

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{ChangeSet, GroupId, Lane, MembershipDecodeError, NodeId};
use kontiki_driver::codec::{CodecError, decode, encode};
use kontiki_driver::host::planner::{ReplicaReport, Survey};
use kontiki_driver::sessions::queue::ApplyTimes;
use kontiki_driver::transfer::Incident;
use serde::{Deserialize, Serialize};

pub(crate) use self::bodies::Freshness;
pub(super) use self::bodies::{
    Address, Arrangement, BackupStep, Health, Mark, NotArranged, Offer, Piece, Presence,
};
use self::run::PackedRun;
use super::error::HostError;
use crate::app::identity::AppId;
use crate::app::querying::{Queried, QueryCall};
use crate::app::relay::Attempt;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Rpc {
    /// Asks whether the host has a replica of a group, and if not, whether it can accept one.
    Find(GroupId),
    Create {
        group: GroupId,
        founding: Vec<u8>,
    },
    /// Relays an RPC from one replica to another.
    ForReplica {
        address: Address,
        request: Bytes,
    },
    Chunk {
        transfer: u64,
        offset: u64,
        bytes: Bytes,
    },
    /// Asks for the replicas of the host.
    Replicas,
    /// An indirect probe: asks the host to ask another host for the replicas that it keeps, within this time.
    ReplicasOn(NodeId, Duration),
    /// Asks which of these groups have no replica on the host.
    Lacking(Vec<GroupId>),
    /// Asks for the id of the host's member of a group.
    Member(GroupId),
    /// Asks whether the host refuses all further replicas of a group.
    HasBanned(GroupId),
    /// A snapshot offer whose chunks do not wait for each other's replies, and may arrive in any
    /// order.
    Offer {
        address: Address,
        offer: Offer,
    },
    /// Asks whether the host's replica of a group is down.
    Health(GroupId),
    Remote(Request),
    /// Asks the host's replica for a move or a preferred leader.
    Arrange(GroupId, Arrangement),
    /// Asks for the state of all replicas, for placement.
    Survey,
    /// Asks the host's replica for a membership change that placement has planned.
    Step(GroupId, ChangeSet),
    /// Asks the leader of the root for the state of placement.
    Placement(Freshness),
    /// A step of the backup with this random id.
    Backup(u64, BackupStep),
    /// The pipelined offer of a stream. [`Reply::Done`] says that its snapshot is durable.
    StreamOffer {
        address: Address,
        offer: Offer,
    },
    /// A chunk of a stream, with its CRC-32C.
    StreamChunk {
        transfer: u64,
        offset: u64,
        check: u32,
        bytes: Bytes,
    },
    /// Asks for the state of the host's replica of one group.
    Locate(GroupId),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The request had no effect, for this reason.
    Refused(String),
    Found(Presence),
    OfReplica(Bytes),
    /// The request had no effect, and may succeed later.
    Busy,
    /// The host has this many bytes of the snapshot. If that is all, the snapshot is durable.
    Received(u64),
    /// The number of a host's replicas and the first of their groups, if it has any.
    Replicas(Option<(u64, GroupId)>),
    Lacking(Vec<GroupId>),
    Member(Option<NodeId>),
    HasBanned(bool),
    Health(Health),
    /// The result of the query, and the leader that the replica knows.
    Queried(Queried, Option<NodeId>),
    Absence(Option<Absence>),
    /// The request of an external caller had no effect, and a retry would have none.
    Invalid(String),
    Done,
    NotArranged(NotArranged),
    Survey(Survey),
    /// A `PlacementStatus` in MessagePack, or `None` if the host has no placement.
    Placement(Option<Bytes>),
    Marks(Vec<(GroupId, Mark)>),
    Piece(Piece),
    Located(Option<ReplicaReport>),
    /// The results of the first entries of a run, the leader that the replica knows, and the time for which
    /// the entries have waited for `apply`. The other entries were proposed too, but their results are too
    /// large for one reply.
    Proposed(Vec<Attempt>, Option<NodeId>, ApplyTimes),
    /// No entry of a run was proposed, and each has this result.
    NotProposed(Attempt),
}

/// The requests that an external caller, which is not a member, can send. They are encoded in
/// bincode, so append variants, and never change one.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Propose {
        group: GroupId,
        app: AppId,
        run: PackedRun,
        /// The sender's timeout.
        time_left_ms: u32,
        /// The work for `apply` at which the replica sheds the run.
        backlog_max: Option<Duration>,
    },
    Query {
        group: GroupId,
        app: AppId,
        call: QueryCall,
    },
    Absence(GroupId),
}

/// The reason why no host that a caller reaches has a replica of a group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Absence {
    NoGroup,
    Lost,
    /// This host has a replica. Only external callers get this reply.
    Elsewhere(NodeId),
}

/// The reason why an RPC had no effect. It is sent as the text of [`Reply::Refused`].
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("node {0:#} is not a host; start it with start_host")]
    NotAHost(NodeId),
    #[error("the host does not know this request ({0}); upgrade it")]
    UnknownRpc(CodecError),
    #[error("ask for at most {0} groups")]
    TooManyIds(usize),
    #[error("the replica does not run")]
    NotRunning,
    #[error("the offer of a snapshot is outdated or invalid")]
    InvalidOffer,
    #[error(transparent)]
    InvalidMembership(#[from] MembershipDecodeError),
    #[error("the group is invalid")]
    InvalidFounding,
    #[error("a chunk has a wrong checksum")]
    WrongChecksum,
    #[error("{0}")]
    Transfer(Incident),
    #[error("the host no longer has the state that it captured for the backup")]
    NotCaptured,
    #[error(transparent)]
    Host(#[from] HostError),
    /// A job of the disk or the state machine has failed.
    #[error(transparent)]
    Failed(Box<dyn Error + Send + Sync>),
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.to_string())
    }
}

impl Rpc {
    /// Returns the lane for this RPC. Those that users can make numerous or large use the bulk
    /// lane, so that they cause no head-of-line blocking for the others.
    pub(super) fn lane(&self) -> Lane {
        match self {
            Self::Remote(_) | Self::Backup(..) => Lane::Bulk,
            _ => Lane::Control,
        }
    }
}

impl Request {
    pub(super) fn encode(&self) -> Bytes {
        encode(self).expect("a request is plain data")
    }

    /// Returns the number of calls that an encoded request counts as, in the limits of callers.
    pub(super) fn count_calls(request: &[u8]) -> usize {
        decode(request).map_or(1, |request: Self| request.calls())
    }

    pub(super) fn calls(&self) -> usize {
        if let Self::Propose { run, .. } = self { run.len().max(1) } else { 1 }
    }

    pub(super) fn group(&self) -> GroupId {
        let (Self::Propose { group, .. } | Self::Query { group, .. } | Self::Absence(group)) = self;
        *group
    }

    /// Returns the size of the entries that the request proposes.
    pub(super) fn entry_bytes(&self) -> usize {
        if let Self::Propose { run, .. } = self { run.size_bytes() } else { 0 }
    }

    pub(super) fn reply_if_down(&self, reason: String) -> Reply {
        if let Self::Propose { .. } = self {
            return Reply::NotProposed(Attempt::Down(reason));
        }
        Reply::Queried(Queried::Failed(format!("the replica is down: {reason}")), None)
    }
}

impl Reply {
    pub(super) fn encode(&self) -> Bytes {
        encode(self).expect("a reply is plain data")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_byte_in_a_question_or_a_reply_makes_its_decoder_panic() {
        let questions: [&[u8]; 8] = [
            &[0, 7],
            &[1, 7, 1, 8],
            &[2, 7, 9, 1, 2, 1, 8],
            &[3, 3, 0, 1, 8],
            &[5, 4, 1, 2],
            &[6, 2, 7, 9],
            &[7, 7],
            &[9, 7, 9, 1, 2, 3, 4, 4, 5, 1, 8, 0, 6, 7],
        ];
        let replies: [&[u8]; 8] = [
            &[0, 1, b'x'],
            &[1, 1, 0, 1],
            &[2, 1, 8],
            &[3],
            &[4, 6],
            &[5, 1, 2, 7],
            &[6, 1, 9],
            &[7, 1, 2],
        ];
        for (question, reply) in questions.into_iter().zip(replies) {
            mutate::<Rpc>(question);
            mutate::<Reply>(reply);
        }
    }

    /// Checks that a message keeps its encoding, then decodes it with every value of every byte.
    fn mutate<T: Serialize + serde::de::DeserializeOwned>(message: &[u8]) {
        assert_eq!(encode(&decode::<T>(message).expect("valid")).expect("encodable"), message);
        for at in 0..message.len() {
            assert!(decode::<T>(&message[..at]).is_err());
            for (byte, filling) in (0..=u8::MAX).flat_map(|byte| [0, 4, 8].map(|it| (byte, it))) {
                let bytes = [&message[..at], &[byte], &[0x7f; 8][..filling], &message[at + 1..]];
                drop(decode::<T>(&bytes.concat()));
            }
        }
    }
}
