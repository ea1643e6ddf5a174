//! This host's view of the cluster: the root group, which is the metadata group that lists the
//! hosts and registers the groups, and the RPC client for other hosts.
//!
//! Lookups read this host's copy of the root, which may be behind. `newest_record` first makes a
//! linearizable read, and so needs a majority of the root. An RPC to this host is handled without
//! the transport. RPCs have no timeout of their own.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kontiki_core::{AfterLeaving, GroupId, MemberState, Membership, NodeId};
use kontiki_driver::codec::{CodecError, decode, encode};
use kontiki_driver::life::current_id;
use kontiki_driver::protocol::{Directive, Registered, Registration, Registry};
use kontiki_platform::Boxed;
use tokio::time::{Instant, sleep, timeout_at};

use super::error::HostError;
use super::messages::{Refusal, Reply, Rpc};
use crate::app::RootRegistry;
use crate::engine::reads::Consistency;
use crate::error::ReadError;
use crate::handle::sessions::Session;
use crate::peers::{AnswerFn, AskError, HostPeers, wire};
use crate::status::ids::GivenId;

/// The cluster of a host. It keeps neither the host running nor its connections open.
pub(super) struct Cluster {
    pub(super) id: u64,
    pub(super) this_host: NodeId,
    pub(super) election_timeout: Duration,
    pub(super) has_placement: bool,
    pub(super) transport: Weak<dyn HostPeers>,
    /// Set when the root has started.
    pub(super) root: OnceLock<Root>,
}

pub(super) struct Root {
    session: Session,
    registry: RootRegistry,
    started_at: Instant,
    handler: Weak<dyn RpcHandler>,
    /// The callback to which the root passes the RPCs of other hosts.
    _receiver: Arc<AnswerFn>,
}

/// The RPC server of a host.
pub(super) trait RpcHandler: Send + Sync {
    /// Handles an RPC from the host `from`, which may be this one.
    fn handle(&self, from: NodeId, rpc: Rpc) -> Boxed<'_, Result<Reply, Refusal>>;
}

/// The reason why an RPC has no reply. The request may have been delivered.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoReply {
    #[error("this host has stopped")]
    Stopped,
    /// The error of the transport.
    #[error("{0}")]
    Connection(String),
    /// The request was not delivered.
    #[error(
        "the request exceeds the size limit of the other host; give all hosts the same \
         entry_bytes_max"
    )]
    TooLarge,
    #[error(transparent)]
    Codec(#[from] CodecError),
}

impl Cluster {
    pub(super) fn on_root_started(
        &self,
        session: Session,
        registry: RootRegistry,
        handler: Weak<dyn RpcHandler>,
    ) {
        let receiver = receiver(handler.clone());
        let started_at = Instant::now();
        let _receiver = Arc::clone(&receiver);
        self.root.get_or_init(|| Root { session, registry, started_at, handler, _receiver });
        self.root().link().rpcs.answer_for_host(&receiver);
    }

    pub(super) fn has_root(&self) -> bool {
        self.root.get().is_some()
    }

    /// Returns the time since the root has started.
    pub(super) fn uptime(&self) -> Duration {
        self.started_root().started_at.elapsed()
    }

    pub(super) fn root(&self) -> &Session {
        &self.started_root().session
    }

    pub(super) fn registry(&self) -> &RootRegistry {
        &self.started_root().registry
    }

    fn started_root(&self) -> &Root {
        self.root.get().expect("neither callers nor replicas exist before the root")
    }

    /// Returns the members of the root.
    pub(super) fn hosts(&self) -> Arc<Membership> {
        Arc::clone(&self.root().link().members.borrow().membership)
    }

    /// Returns this host, and those to which it has a connection.
    pub(super) fn reachable_hosts(&self) -> Vec<NodeId> {
        self.hosts().members().iter().map(|it| it.id).filter(|id| self.is_reachable(*id)).collect()
    }

    /// Returns whether a group came with a backup of all groups.
    pub(super) async fn is_restored(&self, group: GroupId) -> bool {
        self.registry().look(|it| it.is_restored(self.id, group.0)).await
    }

    /// Waits until this host has all registrations.
    pub(super) async fn catch_up(&self) -> Result<(), HostError> {
        self.newest_record(GroupId::ROOT).await.map(drop)
    }

    /// Returns the id of a member of the root.
    pub(super) fn known_host(&self, number: u64) -> Result<NodeId, HostError> {
        let hosts = self.root().link().members.borrow();
        let id = NodeId::new(number).filter(|id| hosts.membership.member(*id).is_some());
        id.ok_or(HostError::UnknownHost(number))
    }

    /// Returns the id of a member of the root that may get a replica.
    pub(super) fn staying_host(&self, number: u64) -> Result<NodeId, HostError> {
        let id = self.known_host(number)?;
        if self.is_leaving(id) { Err(HostError::Leaving(number)) } else { Ok(id) }
    }

    pub(super) fn is_leaving(&self, host: NodeId) -> bool {
        is_leaving(&self.root().link().members.borrow().membership, host)
    }

    /// Returns the record of a group after a linearizable read, so it reflects every registration
    /// that has returned on any host.
    pub(super) async fn newest_record(
        &self,
        group: GroupId,
    ) -> Result<Option<Registered>, HostError> {
        loop {
            match self.root().link().read(Consistency::Linearizable).await {
                Ok(_) => return Ok(self.registry().look(|it| it.get(self.id, group.0)).await),
                Err(ReadError::Stopped) => return Err(HostError::Stopped),
                Err(_) => self.pause().await,
            }
        }
    }

    /// Returns the current id of a host, which changes when the host loses its disk.
    pub(super) fn present_id(&self, host: u64) -> u64 {
        NodeId::new(host).map_or(host, |id| current_id(&self.hosts(), id).get())
    }

    /// Returns the id in a host's settings, and its generation.
    pub(super) fn given_id(&self, host: u64) -> GivenId {
        let unknown = GivenId { id: host, generation: 0 };
        NodeId::new(host).map_or(unknown, |id| GivenId::of(&self.hosts(), id))
    }

    /// Records a directive for placement in the root.
    pub(super) async fn record(&self, directive: Directive) -> Result<(), HostError> {
        self.catch_up().await?;
        match directive {
            Directive::Drain(host) | Directive::Undrain(host) => _ = self.known_host(host)?,
            Directive::Pin(group) | Directive::Unpin(group) => {
                let Some(Registered::Created(_)) = self.newest_record(GroupId(group)).await? else {
                    return Err(HostError::NoGroup(GroupId(group)));
                };
            }
            Directive::Zone { .. } | Directive::Pause | Directive::Resume => {}
        }
        self.direct(directive).await
    }

    /// Records a directive without any check.
    pub(super) async fn direct(&self, directive: Directive) -> Result<(), HostError> {
        let cluster = self.id;
        let registration = Registration::Direct { cluster, directive: directive.clone() };
        let is_done = |registry: &Registry| registry.follows(cluster, &directive).then_some(());
        self.registry().register(registration, is_done).await.ok_or(HostError::Stopped)
    }

    /// Runs a call with the call timeout. Its error names hosts by the ids in their settings.
    pub(super) async fn in_time<T>(
        &self,
        group: GroupId,
        call: impl Future<Output = Result<T, HostError>>,
    ) -> Result<T, HostError> {
        let late = |_| HostError::TimedOut(group);
        let result = timeout_at(self.root().link().deadline(), call).await.map_err(late)?;
        result.map_err(|error| error.with_hosts(|host| self.given_id(host).id))
    }

    pub(super) async fn pause(&self) {
        sleep(self.election_timeout / 50).await;
    }

    pub(super) fn is_reachable(&self, host: NodeId) -> bool {
        host == self.this_host || self.transport.upgrade().is_some_and(|it| it.is_reachable(host))
    }

    /// Counts bytes against the rate limit of snapshots. The future waits until they may be sent.
    pub(super) fn pace(&self, bytes: usize) -> Boxed<'static, ()> {
        match self.transport.upgrade() {
            Some(transport) => transport.pace_snapshot(bytes),
            None => Box::pin(std::future::ready(())),
        }
    }

    /// Sends an RPC to a host, which may be this one. Has no timeout.
    pub(super) async fn ask(&self, host: NodeId, rpc: Rpc) -> Result<Reply, NoReply> {
        if host == self.this_host {
            return Ok(dispatch(self.started_root().handler.upgrade(), host, rpc).await);
        }
        let lane = rpc.lane();
        let rpc = wire::Rpc::ForHost(encode(&rpc)?).encode();
        let asking = self.transport.upgrade().ok_or(NoReply::Stopped)?.ask_on_lane(host, lane, rpc);
        match asking.await.map(wire::Reply::decode) {
            Ok(Some(wire::Reply::Given(reply))) => Ok(decode(&reply)?),
            Ok(_) | Err(AskError::Unsupported(_)) => Ok(Refusal::NotAHost(host).into()),
            Err(AskError::Unreachable { reason, .. }) => Err(NoReply::Connection(reason)),
            Err(AskError::TooLarge) => Err(NoReply::TooLarge),
            Err(error) => Err(NoReply::Connection(error.to_string())),
        }
    }
}

/// Returns whether the root has begun to remove a host.
pub(super) fn is_leaving(root: &Membership, host: NodeId) -> bool {
    use {
        AfterLeaving::Removed,
        MemberState::{Leaving, Voter},
    };
    let state = root.member(host).map(|member| member.state);
    matches!(state, Some(Voter { retiring: Some(Removed) } | Leaving(Removed)))
        || root.was_removed(host)
}

/// Returns the callback that decodes the RPCs of other hosts, handles them, and encodes the
/// replies.
fn receiver(handler: Weak<dyn RpcHandler>) -> Arc<AnswerFn> {
    Arc::new(move |from, rpc| {
        let handler = handler.upgrade();
        Box::pin(async move {
            let reply = match decode(&rpc) {
                Ok(rpc) => dispatch(handler, from, rpc).await,
                Err(error) => Refusal::UnknownRpc(error).into(),
            };
            reply.encode()
        })
    })
}

async fn dispatch(handler: Option<Arc<dyn RpcHandler>>, from: NodeId, rpc: Rpc) -> Reply {
    let Some(handler) = handler else { return Refusal::Host(HostError::Stopped).into() };
    handler.handle(from, rpc).await.unwrap_or_else(Reply::from)
}
