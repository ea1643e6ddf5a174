//! The transport's internal interface for the engine, the command line and our tests: re-exports,
//! and hidden methods of `GrpcTransport` that delegate to its parts. Other programs should not use
//! it.
//!
//! The services for callers, operators and join requests are off until the engine installs their
//! handlers here. Each handler is set once: only the first call has an effect.

mod download;
pub mod wire;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{Lane, NodeId};
use kontiki_platform::Listener;

pub use crate::handshake::discovery::{Found, find_groups, mark, survey};
pub use crate::net::address::{is_address, is_wildcard};
pub use crate::net::checked::Checked;
use crate::net::plaintext::Plaintext;
pub use crate::net::sockets::listen_on_platform;
pub use crate::protocol::proto::join_response::Reason as JoinReason;
pub use crate::protocol::proto::{JoinRequest, JoinResponse, Standing};
use crate::services::calls::{CallerFn, CountFn, QuestionError};
pub use crate::services::discovery::Credentials;
use crate::services::discovery::JoinFn;
use crate::transport::GrpcTransport;

/// The calls of processes that are no members.
pub mod calls {
    pub use crate::peers::calls::CallError;
    pub use crate::services::calls::CallerLimits;
    pub use crate::transport::outside::CallerTransport;
}

/// The admin service of the peer port, and its client.
pub mod operator {
    pub use tonic::async_trait;

    pub use super::download::download_backup;
    pub use crate::protocol::proto::{
        ActivateRequest, AppState, BackupPart, BackupRequest, ForceRequest, GroupIds, GroupState,
        HostState, InspectRequest, MemberView, NodeState, PlaceRequest, PlacedHost, PlacementState,
        ReplaceRequest, ReplicaMove, Replication, TransferRequest, operator_client::OperatorClient,
        place_request::Action as PlaceAction,
    };
    pub use crate::services::admin::{Access, Failure, Operated, change_request};

    /// Returns a client of the admin service at the other end of `channel`.
    pub fn client<S>(channel: S) -> OperatorClient<super::Checked<S>>
    where
        S: tonic::codegen::Service<
                http::Request<tonic::body::Body>,
                Response = http::Response<tonic::body::Body>,
                Error: Into<tonic::codegen::StdError>,
                Future: Send + 'static,
            >,
    {
        OperatorClient::new(super::Checked::new(channel))
    }
}

#[doc(hidden)]
impl GrpcTransport {
    /// Serves other nodes on a listener of any platform.
    pub fn serve_on_platform(
        &self,
        listener: Box<dyn Listener>,
        is_encrypted: bool,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        self.serve_listener(listener, is_encrypted, shutdown)
    }

    /// Answers the calls of processes that are no members. A payload may stand for several calls, which
    /// `count` tells. Only the first call of this method has an effect.
    pub fn serve_callers(
        &self,
        limits: calls::CallerLimits,
        count: CountFn,
        answer: Arc<CallerFn>,
    ) {
        self.routes.calls.serve_callers(limits, count, answer);
    }

    /// Turns the admin service on. Only the first call has an effect.
    pub fn serve_operators(&self, access: operator::Access, node: Arc<dyn operator::Operated>) {
        self.routes.admin.serve(access, node);
    }

    /// Tells operators why the admin service is off. Only the first call has an effect.
    pub fn refuse_operators(&self, reason: String) {
        self.routes.admin.refuse(reason);
    }

    /// Answers the requests of nodes to join. Only the first call has an effect.
    pub fn serve_joins(&self, on_join: Box<JoinFn>) {
        self.routes.discovery.on_join.get_or_init(|| on_join);
    }

    /// Describes the members that answer, but with which the settings allow no connection.
    pub fn refusals(&self) -> Vec<(NodeId, String)> {
        self.handshaker
            .peers
            .all()
            .iter()
            .filter_map(|peer| Some((peer.id, peer.refusal()?)))
            .collect()
    }

    /// Lets only the settings allow plaintext: the seeds, and the addresses `own` at which this node accepts
    /// it. Call this before the node has peers.
    pub fn limit_plaintext(&self, own: Vec<String>) {
        let seeds = self.handshaker.seeds.clone();
        self.handshaker.dialer.limit_plaintext(Plaintext { own, seeds });
    }

    /// Returns the addresses with which the settings of a node with certificates allow plaintext.
    pub fn plaintext(&self) -> Vec<String> {
        self.handshaker.dialer.plaintext().map(Plaintext::addresses).unwrap_or_default()
    }

    /// Sets the standing of this node. Call this before it has peers.
    pub fn set_standing(&self, standing: Standing) {
        self.handshaker.foreign.set_standing(standing);
    }

    /// Tells the nodes that ask for the group that this node was started for an existing one.
    pub fn expect_history(&self) {
        self.handshaker.foreign.expect_history();
    }

    /// Returns whether the peer's machine answers with another disk. This is false for a peer that
    /// is silent, or whose connections are refused: a firewall or a proxy refuses them too.
    pub fn is_absent(&self, peer: NodeId) -> bool {
        self.handshaker.peers.get(peer).is_some_and(|peer| peer.has_other_disk())
    }

    /// Tells peers to look for this node at `address` too. Only the first call has an effect.
    pub fn announce(&self, address: &str) {
        if let Ok(addresses) = self.handshaker.dialer.parse(address) {
            self.handshaker.own_address.announce(addresses);
        }
    }

    /// Returns whether a peer has reached this node at the address that it has announced.
    pub fn is_called_as_announced(&self) -> bool {
        self.handshaker.own_address.is_in_use()
    }

    /// Returns whether a connection to one of these addresses reaches this process.
    pub fn is_at(&self, addresses: &str) -> impl Future<Output = bool> + Send + use<> {
        let handshaker = Arc::clone(&self.handshaker);
        let addresses = handshaker.dialer.parse(addresses).unwrap_or_default();
        async move { handshaker.is_at(&addresses).await }
    }

    /// Does the same as [`ask`](Self::ask), which uses the control lane.
    pub fn ask_on_lane(
        &self,
        peer: NodeId,
        lane: Lane,
        question: Bytes,
    ) -> impl Future<Output = Result<Bytes, QuestionError>> + Send + use<> {
        let calls = Arc::clone(&self.routes.calls);
        async move { calls.ask(peer, lane, question).await }
    }
}
