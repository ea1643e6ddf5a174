//! The requests that one host makes of another. They travel as questions of the root.
//!
//! Requests are part of the peer protocol, in bincode. Append variants, and never change one: a host
//! that cannot decode a question replies [`Reply::Refused`], and so, in effect, does a node that is
//! not a host. The transport limits their size. Those that earlier releases know are also limited to
//! 32 for each pair of hosts; the others travel on a line, and may wait.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt;
use kontiki_core::{ChangeSet, Founding, GroupId, NodeId, ReplicaId};
use kontiki_driver::codec::{decode, encode};
use kontiki_driver::host::planner::Survey;
use kontiki_driver::transfer::{Extent, checksum};
use kontiki_platform::Boxed;
use serde::{Deserialize, Serialize};

use super::arranging::{self, Arrangement, NotArranged};
use super::backup::{self, BackupStep, Mark, Piece};
use super::creating::{self, Presence};
use super::departure;
use super::health::{self, Health};
use super::lost;
use super::placement::{self, Freshness};
use super::receiving::Offer;
use super::remote::{Absence, Request, answer_on_host};
use super::shared::Shared;
use crate::app::identity::AppId;
use crate::app::querying::Queried;
use crate::app::relay::{Attempt, Sender};
use crate::peers::{AnswerFn, AskError, wire};

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// Asks what the host knows of a group.
    Find(GroupId),
    Create {
        group: GroupId,
        founding: Vec<u8>,
    },
    /// Asks the host's replica to propose an entry of a session.
    Propose {
        group: GroupId,
        app: AppId,
        entry: Bytes,
    },
    /// Passes a question of one replica to another.
    ForReplica {
        address: Address,
        question: Bytes,
    },
    Offer {
        address: Address,
        offer: Offer,
    },
    Chunk {
        transfer: u64,
        offset: u64,
        bytes: Bytes,
    },
    /// Asks for the replicas of the host.
    Replicas,
    /// Asks the host to ask another one for the replicas that it keeps.
    ReplicasOn(NodeId),
    /// Asks of which of these groups the host has no replica.
    Lacking(Vec<GroupId>),
    /// Asks for the id of the host's member of a group.
    Member(GroupId),
    /// Asks whether the host refuses all further replicas of a group.
    HasBanned(GroupId),
    /// An offer whose chunks do not wait for each other's replies, and may arrive in any order.
    PipelinedOffer {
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
    /// Asks the host's replica to take a step of placement.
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
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The question had no effect, for this reason.
    Refused(String),
    Found(Presence),
    /// The result of the proposal, and the leader that the replica knows.
    Proposed(Attempt, Option<NodeId>),
    OfReplica(Bytes),
    /// The question had no effect, and may succeed later.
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
    /// The request of a caller that is no member had no effect, and a retry would have none.
    Invalid(String),
    Done,
    NotArranged(NotArranged),
    Survey(Survey),
    /// A `PlacementStatus` in MessagePack, or `None` if the host has no placement.
    Placement(Option<Bytes>),
    Marks(Vec<(GroupId, Mark)>),
    Piece(Piece),
    /// The results of the first entries of a run, and the leader that the replica knows. The other
    /// entries were proposed too, but their results are too large for one reply.
    ProposedRun(Vec<Attempt>, Option<NodeId>),
}

impl Question {
    fn needs_line(&self) -> bool {
        use Question::{Arrange, Backup, Placement, Remote, Step, Survey};
        matches!(self, Remote(_) | Arrange(..) | Survey | Step(..) | Placement(_) | Backup(..))
    }
}

impl Reply {
    pub(super) fn encode(&self) -> Bytes {
        encode(self).expect("a reply is plain data")
    }
}

/// The two replicas between which a question travels.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Address {
    pub(super) group: GroupId,
    pub(super) fingerprint: u64,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
}

impl Shared {
    pub(super) fn is_reachable(&self, host: NodeId) -> bool {
        host == self.id || self.transport().upgrade().is_some_and(|it| it.is_reachable(host))
    }

    /// Counts bytes against the rate limit of snapshots. The future waits until they may be sent.
    pub(super) fn pace(&self, bytes: usize) -> Boxed<'static, ()> {
        match self.transport().upgrade() {
            Some(transport) => transport.pace_snapshot(bytes),
            None => Box::pin(std::future::ready(())),
        }
    }

    /// Asks a host, which may be this one. Has no timeout.
    ///
    /// # Errors
    /// The connection has failed. The question may have been delivered.
    pub(super) async fn ask(&self, host: NodeId, question: Question) -> Result<Reply, String> {
        if host == self.id {
            return Ok(self.strong().answer(host, question).await);
        }
        let needs_line = question.needs_line();
        let question = encode(&question).map_err(|error| error.to_string())?;
        let question = wire::Question::ForHost(question).encode();
        let asking = match self.transport().upgrade().ok_or("this host has stopped")? {
            transport if needs_line => transport.ask_on_line(host, question),
            transport => transport.ask(host, question),
        };
        match asking.await.map(wire::Answer::decode) {
            Ok(Some(wire::Answer::Given(reply))) => decode(&reply).map_err(|it| it.to_string()),
            Err(AskError::Unsupported(_)) if needs_line => {
                Ok(Reply::Refused(format!("node {host} runs an earlier release; upgrade it")))
            }
            Ok(_) | Err(AskError::Unsupported(_)) => {
                Ok(Reply::Refused(format!("node {host} is not a host; start it with start_host")))
            }
            Err(AskError::Unreachable { reason, .. }) => Err(reason),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(super) fn answer_fn(self: &Arc<Self>) -> Arc<AnswerFn> {
        let shared = Arc::downgrade(self);
        Arc::new(move |from, question| {
            let shared = shared.upgrade();
            Box::pin(async move {
                let reply = match (shared, decode(&question)) {
                    (Some(shared), Ok(question)) => shared.answer(from, question).await,
                    (None, _) => Reply::Refused("the host has stopped".to_owned()),
                    (_, Err(error)) => Reply::Refused(error.to_string()),
                };
                reply.encode()
            })
        })
    }

    fn answer<'a>(self: &'a Arc<Self>, from: NodeId, question: Question) -> Boxed<'a, Reply> {
        let member = move |Address { group, fingerprint, from: sender, to }| {
            let replica = self.member(ReplicaId { group, member: to }, fingerprint);
            replica.filter(|_| sender.host() == from).ok_or("the replica does not run".to_owned())
        };
        let reply = async move {
            Ok(match question {
                Question::Find(group) => {
                    Reply::Found(creating::find(self, group).await.map_err(|it| it.to_string())?)
                }
                Question::Create { group, founding } => {
                    let founding = Founding::decode(&founding).ok_or("the group is invalid")?;
                    Reply::Found(
                        creating::create_here(self, group, founding)
                            .await
                            .map_err(|it| it.to_string())?,
                    )
                }
                Question::Propose { group, app, entry } => {
                    answer_on_host(self, Sender::Host, Request::Propose { group, app, entry }).await
                }
                Question::Remote(request) => answer_on_host(self, Sender::Host, request).await,
                Question::Arrange(group, it) => Box::pin(arranging::answer(self, group, it)).await,
                Question::Survey => {
                    Reply::Survey(placement::survey(self).await.map_err(|it| it.to_string())?)
                }
                Question::Step(group, set) => {
                    Box::pin(placement::take_step(self, group, set)).await?
                }
                Question::Placement(freshness) => placement::answer(self, freshness).await,
                Question::Backup(id, step) => Box::pin(backup::answer(self, id, step)).await?,
                Question::ForReplica { address, question } => {
                    let answerer = member(address)?.answerer().clone();
                    Reply::OfReplica(answerer.answer(address.from, question).await)
                }
                Question::Offer { address, offer }
                | Question::PipelinedOffer { address, offer } => {
                    let replica = member(address)?;
                    self.receiving.on_offer(replica, address.from, offer, Extent::File).await?
                }
                Question::StreamOffer { address, offer } => {
                    let replica = member(address)?;
                    self.receiving.on_offer(replica, address.from, offer, Extent::Stream).await?
                }
                Question::StreamChunk { check, bytes, .. } if checksum(&bytes) != check => {
                    return Err("a chunk has a wrong checksum".to_owned());
                }
                Question::Chunk { transfer, offset, bytes }
                | Question::StreamChunk { transfer, offset, bytes, .. } => {
                    self.receiving.on_chunk(from, transfer, offset, bytes).await?
                }
                Question::Replicas => departure::own_replicas(self).await,
                Question::ReplicasOn(host) => departure::lasting_replicas(self, host).await,
                Question::HasBanned(group) => {
                    let banned = self.call(move |it| it.host.has_banned(group));
                    Reply::HasBanned(banned.await.map_err(|it| it.to_string())?)
                }
                Question::Health(group) => Reply::Health(health::of_replica(self, group).await),
                Question::Lacking(groups) => lost::lacking(self, groups).await?,
                Question::Member(group) => {
                    let member = self.call(move |it| Some(it.host.replica(group)?.0.member));
                    Reply::Member(member.await.map_err(|it| it.to_string())?)
                }
            })
        };
        Box::pin(reply.unwrap_or_else(Reply::Refused))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_byte_in_a_question_or_a_reply_makes_its_decoder_panic() {
        let questions: [&[u8]; 9] = [
            &[0, 7],
            &[1, 7, 1, 8],
            &[2, 7, 1, 2, 3, 1, 8],
            &[3, 7, 9, 1, 2, 1, 8],
            &[4, 7, 9, 1, 2, 3, 4, 4, 5, 1, 8, 0, 6, 7],
            &[5, 3, 0, 1, 8],
            &[7, 4],
            &[8, 2, 7, 9],
            &[9, 7],
        ];
        let replies: [&[u8]; 9] = [
            &[0, 1, b'x'],
            &[1, 1, 0, 1],
            &[2, 0, 5, 1, 1, 8, 1, 2],
            &[3, 1, 8],
            &[4],
            &[5, 6],
            &[6, 1, 2, 7],
            &[7, 1, 9],
            &[8, 1, 2],
        ];
        for (question, reply) in questions.into_iter().zip(replies) {
            mutate::<Question>(question);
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
