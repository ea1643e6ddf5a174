//! The replica as its services and tasks use it: proposals, reads and response headers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki::machine::{Applied, Handle, ProposeError, ReadPermit, Refused};
use kontiki::{Consistency, NodeId, ReadError, Term};
use prost::Message;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::machine::AppliedTerm;
use super::readiness::Phase;
use super::refusal;
use crate::config::ServeConfig;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, ResponseHeader};
use crate::proto::kontiki::NodeCommand;
use crate::proto::kontiki::command::Action;
use crate::server::net::limits::LOOKUPS_MAX;
use crate::server::observe::metrics::Metrics;
use crate::store::{Access, Answer, Caller, Glance, KvError, Response, StoreReader, cost, encode};

/// The request timeout without the time for elections, as in etcd.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a gRPC message in addition to the request size limit, as in etcd.
const MESSAGE_OVERHEAD_BYTES: usize = 512 << 10;
/// The number of election timeouts without a leader after which streams end, as in etcd.
const LEADERLESS_ELECTIONS_MAX: u32 = 3;
/// The pause before retrying after a request found no leader.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The node, its store and its settings. Clones share them.
#[derive(Clone)]
pub(crate) struct Backend {
    pub(crate) id: NodeId,
    pub(crate) cluster_id: u64,
    pub(crate) node: Handle<Response>,
    pub(crate) reader: StoreReader,
    pub(crate) config: Arc<ServeConfig>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) applied_term: AppliedTerm,
    pub(super) phase: watch::Sender<Phase>,
}

impl Backend {
    /// Returns the maximum size of a gRPC message.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.config.max_request_bytes.saturating_add(MESSAGE_OVERHEAD_BYTES)
    }

    /// Returns the deadline of a request that starts now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + request_timeout(&self.config)
    }

    /// Returns the header of a response from the state at `revision`.
    pub(crate) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        self.header_in(self.applied_term.get(), revision)
    }

    /// Returns the header of the newest state.
    pub(crate) fn newest_header(&self) -> Option<ResponseHeader> {
        self.header_in(self.applied_term.get(), self.reader.revision())
    }

    /// Returns the header of a read that may be stale. Take `term` before the read: clients such as
    /// Patroni conclude from it that the response has all writes of earlier terms.
    pub(crate) fn header_in(&self, term: Term, revision: i64) -> Option<ResponseHeader> {
        let (cluster_id, member_id) = (self.cluster_id, self.id.get());
        Some(ResponseHeader { cluster_id, member_id, revision, raft_term: term.0 })
    }

    /// Completes a header from the store, which contains only the revision.
    pub(crate) fn complete(&self, header: &mut Option<ResponseHeader>) {
        self.complete_in(self.applied_term.get(), header);
    }

    /// Completes the header of a read that may be stale; see [`header_in`](Self::header_in).
    pub(crate) fn complete_in(&self, term: Term, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or_else(|| self.reader.revision(), |h| h.revision);
        *header = self.header_in(term, revision);
    }

    /// Runs a small read on this thread, or on a blocking one if it has to wait for the store.
    pub(crate) async fn glance<T: Send + 'static, E: Into<Status> + Send + 'static>(
        &self,
        read: impl FnOnce(Glance<'_>) -> Result<T, E> + Send + 'static,
    ) -> Result<T, Status> {
        static LOOKUPS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);
        if let Some(glance) = self.reader.try_glance() {
            return read(glance).map_err(E::into);
        }
        let permit = LOOKUPS.acquire().await;
        let reader = self.reader.clone();
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            read(reader.glance())
        });
        let failed = |error| Status::internal(format!("a read failed: {error}"));
        done.await.map_err(failed)?.map_err(E::into)
    }

    /// Waits for a leader if the client wants an error without one.
    ///
    /// etcd fails at once, but its followers report the old leader until the election timeout. Ours
    /// notice its end earlier, and the next leader is usually elected in that time.
    ///
    /// # Errors
    ///
    /// Fails if there is no leader for an election timeout.
    pub(crate) async fn require_leader(&self, metadata: &MetadataMap) -> Result<(), Status> {
        if !self.wants_leader(metadata) {
            return Ok(());
        }
        let mut leadership = self.node.leadership();
        let found = leadership.wait_for(|now| now.leader.is_some());
        match timeout(self.config.election_timeout, found).await {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(stopped()),
            Err(_) => Err(no_leader()),
        }
    }

    /// Returns true if the client wants an error when there is no leader.
    pub(crate) fn wants_leader(&self, metadata: &MetadataMap) -> bool {
        metadata.get("hasleader").is_some_and(|value| value == "true")
    }

    /// Replicates a command of this caller, and returns after applying it locally. Within the request
    /// timeout, the engine waits for a leader and retries commands that were certainly not executed.
    pub(crate) async fn propose(&self, caller: &Caller, action: Action) -> Result<Answer, Status> {
        self.require_permission(caller, &action).await?;
        self.require_space(&action).await?;
        self.replicate(encode(caller, action)).await
    }

    /// Replicates a command that only nodes may give, like [`Self::propose`].
    pub(crate) async fn propose_as_node(&self, command: NodeCommand) -> Result<Answer, Status> {
        self.replicate(command.encode_to_vec().into()).await
    }

    /// Rejects the request if the caller may not make it. The same check decides when the command
    /// is applied; this one keeps rejected commands out of the log.
    async fn require_permission(&self, caller: &Caller, action: &Action) -> Result<(), Status> {
        if matches!(self.reader.auth().access(caller), Ok(Access::All)) {
            return Ok(());
        }
        let authorize = || {
            let (caller, action) = (caller.clone(), action.clone());
            // Rare steps are boxed, because the future of every call is copied several times.
            Box::pin(self.glance(move |state| state.authorize(&caller, &action)))
        };
        if authorize().await.is_err() {
            // Another node may have applied the permission already.
            Box::pin(self.linearizable()).await?;
            authorize().await?;
        }
        Ok(())
    }

    /// Rejects the request if it exceeds this node's space quota. Also raises the NOSPACE alarm, so
    /// that all members reject writes until the alarm is cleared.
    async fn require_space(&self, action: &Action) -> Result<(), Status> {
        let Some(quota) = self.config.quota_backend_bytes else { return Ok(()) };
        let cost = cost(action);
        if cost == 0 || self.reader.has_room(cost, quota) {
            return Ok(());
        }
        let (alarm, member_id) = (AlarmType::Nospace.into(), self.id.get());
        if !self.reader.alarms().contains(&AlarmMember { member_id, alarm }) {
            tracing::warn!(
                quota,
                "space quota exceeded, rejecting writes; compact and defragment the store, then \
                disarm the alarm"
            );
            let action = AlarmAction::Activate.into();
            let raise = Action::Alarm(AlarmRequest { action, member_id, alarm });
            if let Err(status) = Box::pin(self.replicate(encode(&Caller::Node, raise))).await {
                tracing::warn!(%status, "cannot raise the NOSPACE alarm");
            }
        }
        Err(KvError::NoSpace.into())
    }

    async fn replicate(&self, command: Bytes) -> Result<Answer, Status> {
        let proposing = self.metrics.proposing();
        let outcome = self.submit(command).await;
        if matches!(&outcome, Err(status) if status.code() == Code::Unavailable) {
            proposing.failed();
        }
        outcome
    }

    async fn submit(&self, command: Bytes) -> Result<Answer, Status> {
        if command.len() > self.config.max_request_bytes {
            return Err(KvError::RequestTooLarge.into());
        }
        let term = self.node.leadership().current().term;
        match self.node.propose(command).await {
            Ok(Applied { response, .. }) => response.map_err(Status::from),
            Err(
                ProposeError::NotLeader { .. }
                | ProposeError::Refused(Refused::Superseded | Refused::Transferring),
            ) => Err(timed_out()),
            Err(ProposeError::Refused(Refused::Overloaded)) => {
                Err(Status::resource_exhausted("etcdserver: too many requests"))
            }
            Err(ProposeError::Refused(Refused::TooLarge)) => Err(KvError::RequestTooLarge.into()),
            Err(ProposeError::Stopped) => Err(stopped()),
            // `Unknown`, or a variant added later.
            Err(_) => {
                // As in etcd, the message tells clients whether this node has a new leader.
                let now = self.node.leadership().current();
                let has_new_leader = now.term > term && now.leader.is_some();
                Err(if has_new_leader { refusal::leader_replaced() } else { timed_out() })
            }
        }
    }

    /// Waits until the local store has applied every request acknowledged before this call.
    pub(crate) async fn linearizable(&self) -> Result<(), Status> {
        // The permit has no lease that could expire.
        self.permit(Consistency::Linearizable).await.map(drop)
    }

    /// Reads the local store after it has applied every request acknowledged before this call.
    /// Reads again if the leader's lease expired during a lease read.
    pub(crate) async fn read_store<T, F: Future<Output = Result<T, Status>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, Status> {
        if self.config.lease_reads.is_some() {
            let permit = self.permit(Consistency::Lease).await?;
            let seen = read().await?;
            if permit.still_valid() {
                return Ok(seen);
            }
        }
        self.linearizable().await?;
        read().await
    }

    async fn permit(&self, consistency: Consistency) -> Result<ReadPermit, Status> {
        let began = std::time::Instant::now();
        let permit = self.request_permit(consistency).await;
        self.metrics.on_read(began, &permit);
        permit
    }

    async fn request_permit(&self, consistency: Consistency) -> Result<ReadPermit, Status> {
        self.node.read(consistency).await.map_err(|error| match error {
            ReadError::Overloaded => Status::resource_exhausted("etcdserver: too many requests"),
            ReadError::Stopped => stopped(),
            // No leader in time, or a variant added later.
            _ => timed_out(),
        })
    }

    /// Waits until this node has applied every request acknowledged by any node.
    ///
    /// Without a leader, the call succeeds after some election timeouts: operators need calls about
    /// the local store most when the other nodes are lost.
    ///
    /// # Errors
    ///
    /// Fails if this node cannot catch up with the leader.
    pub(crate) async fn catch_up(&self) -> Result<(), Status> {
        let caught_up = tokio::select! {
            caught_up = self.linearizable() => caught_up,
            status = self.leaderless() => Err(status),
        };
        match caught_up {
            Err(status) if self.node.leadership().current().leader.is_none() => {
                tracing::warn!(%status, "no leader, serving possibly stale data");
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Waits until a stream has to end, and returns the reason: the node stops, or there is no
    /// leader and the client has asked to be told.
    pub(crate) async fn stream_ends(&self, wants_leader: bool) -> Status {
        if wants_leader {
            return self.leaderless().await;
        }
        self.node.leadership().wait_for(|_| false).await;
        stopped()
    }

    /// Waits until there has been no leader for [`LEADERLESS_ELECTIONS_MAX`] election timeouts, or
    /// the node stops.
    pub(super) async fn leaderless(&self) -> Status {
        let time_max = LEADERLESS_ELECTIONS_MAX * self.config.election_timeout;
        let mut leadership = self.node.leadership();
        while leadership.wait_for(|now| now.leader.is_none()).await.is_some() {
            let found = leadership.wait_for(|now| now.leader.is_some());
            if timeout(time_max, found).await.is_err() {
                return no_leader();
            }
        }
        stopped()
    }
}

/// Returns the maximum duration of a request.
pub(crate) fn request_timeout(config: &ServeConfig) -> Duration {
    REQUEST_TIMEOUT + 2 * config.election_timeout
}

pub(crate) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub(crate) fn timed_out() -> Status {
    Status::new(Code::Unavailable, "etcdserver: request timed out")
}

pub(crate) fn stopped() -> Status {
    Status::new(Code::Unavailable, "etcdserver: server stopped")
}

/// Returns the error for an answer of the store that does not belong to its command.
pub(crate) fn mismatch(answer: &Answer) -> Status {
    Status::internal(format!("unexpected response from the store: {answer:?}"))
}
