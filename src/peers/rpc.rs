//! RPCs between members: requests with a reply, which need no entry in the log.
//!
//! [`Rpcs`] sends them, and [`Answerer`] dispatches the received ones to their handlers. They serve
//! the application, the replica of an `App`, the host, the replicated clock and rollback
//! protection. The public API calls an RPC a *question*. One of the application takes this path:
//!
//! ```text
//!   ask_leader ─▶ Peers::ask ══ peer port ══▶ Answerer::answer ─▶ function of answer_questions
//!        └────────── if this node leads ──────────▲
//! ```
//! The limits and the errors are the same for every transport, which only carries
//! [bytes](super::wire).
//!
//! A request is sent at most once. The limits on size and concurrency apply to the RPCs of the
//! application and of replicas. A host has limits of its own, and the RPCs for the clock and for
//! rollback protection take no permit.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::NodeId;
use kontiki_driver::clock::{ReplicatedClock, TimeReply};
use kontiki_driver::codec;
use kontiki_driver::threshold::Threshold;
use kontiki_platform::Platform;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::Peers;
use super::reports::ReportReceiver;
use super::wire::{Refusal, ReplicaRpc, Reply, Rpc};
use crate::clock::Clock;
use crate::error::{Retry, error_from};
use crate::status::LeadershipWatch;

/// The maximum size of an RPC request (a question), and of its reply: 1 MiB.
pub const QUESTION_BYTES_MAX: usize = 1 << 20;
/// The maximum number of RPCs that a node has in flight. Further callers wait.
const ASKING_MAX: Threshold = Threshold { usual: 32, shrunk: 8 };
/// The maximum number of RPCs that a node handles concurrently. Further ones are refused.
const ANSWERING_MAX: usize = 256;

/// The reason why a question to the leader has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "RpcError")]
pub enum AskError {
    /// The question or its answer exceeds [`QUESTION_BYTES_MAX`].
    #[error("the question or its answer exceeds {QUESTION_BYTES_MAX} bytes; ask in smaller parts")]
    TooLarge,
    /// No leader was known within the call timeout. The question was not sent.
    #[error("no leader is known; check that a majority of the voters runs and is reachable")]
    NoLeader,
    /// The leader runs a release without questions, or the transport does not carry them. The
    /// question was not delivered.
    #[error("node {0:#} takes no questions; upgrade it, or use a transport that carries them")]
    Unsupported(NodeId),
    /// The leader has no function that answers questions, for example because it is starting.
    #[error("node {0:#} does not answer questions; call answer_questions on every node")]
    NotAnswering(NodeId),
    /// The leader is answering too many questions, and has refused this one.
    #[error("node {0:#} is answering {ANSWERING_MAX} questions already; retry later")]
    Busy(NodeId),
    /// The connection to the leader failed. The question may have been delivered.
    #[error("cannot ask node {leader:#}: {reason}; check that its peer address is reachable")]
    Unreachable {
        /// The leader.
        leader: NodeId,
        /// The error of the transport.
        reason: String,
    },
    /// The leader has stepped down. The question may have been delivered.
    #[error("the leader changed before it answered; retry")]
    LeaderChanged,
    /// No answer arrived within the call timeout. The question may have been delivered.
    #[error("node {0:#} did not answer within the call timeout; retry")]
    TimedOut(NodeId),
    /// This node has stopped.
    #[error("the node has stopped")]
    Stopped,
}

error_from!(AskError);

impl AskError {
    /// Returns whether a retry is safe and useful.
    pub fn retry(&self) -> Retry {
        match self {
            Self::NoLeader | Self::NotAnswering(_) | Self::Busy(_) => Retry::Later,
            Self::Unreachable { .. } | Self::LeaderChanged | Self::TimedOut(_) | Self::Stopped => {
                Retry::IfIdempotent
            }
            Self::TooLarge | Self::Unsupported(_) => Retry::Never,
        }
    }
}

/// The reply to a request that [`Peers::ask`] has sent.
pub type Asking = Pin<Box<dyn Future<Output = Result<Bytes, AskError>> + Send>>;

/// Handles the RPCs that a transport receives. Clones are cheap, and do not keep the node running.
#[derive(Clone)]
#[doc(alias = "RPC handler")]
pub struct Answerer(Arc<Answering>);

/// The handlers of one node.
struct Answering {
    leadership: LeadershipWatch,
    call_timeout: Duration,
    /// The handler of the application. It is weak, because it may own a handle of the node.
    function: Mutex<Option<Weak<AnswerFn>>>,
    /// The handler of the replica of an `App`.
    replica: Mutex<Option<Weak<AnswerFn>>>,
    /// The handler of the host whose root this node is.
    host: Mutex<Option<Weak<AnswerFn>>>,
    /// The replicated clock, the local one and the wall clock, once the node has a session.
    clocks: OnceLock<(ReplicatedClock, Clock, Platform)>,
    permits: Semaphore,
    reports: ReportReceiver,
}

/// An RPC handler. It gets the sender and the request, and returns the reply.
pub(crate) type AnswerFn =
    dyn Fn(NodeId, Bytes) -> Pin<Box<dyn Future<Output = Bytes> + Send>> + Send + Sync;

impl Answerer {
    /// Returns the reply to a request of the member `from`, within the call timeout. The transport
    /// passes the reply unchanged to the caller of [`Peers::ask`]. It has at most one byte more
    /// than [`QUESTION_BYTES_MAX`].
    pub async fn answer(&self, from: NodeId, request: Bytes) -> Bytes {
        let answer = match Rpc::decode(request) {
            Some(Rpc::LogSummary(report)) => {
                return self.0.reports.answer(from, &report).await.unwrap_or_default();
            }
            Some(Rpc::ForLeader(_)) if !self.0.leadership.current().is_leader() => {
                Err(Refusal::NotLeader)
            }
            Some(Rpc::ForLeader(body)) => self.call(&self.0.function, from, body).await,
            Some(Rpc::ForReplica(body)) => self.call(&self.0.replica, from, body).await,
            Some(Rpc::Time) => self.tell_time(),
            Some(Rpc::ForHost(body)) => {
                let host = self.0.host.lock().as_ref().and_then(Weak::upgrade);
                match host.map(|host| host(from, body)) {
                    Some(reply) => Ok(reply.await),
                    None => Err(Refusal::NotAnswering),
                }
            }
            None => Err(Refusal::NotAnswering),
        };
        answer.map_or_else(Reply::Refused, Reply::Given).encode()
    }

    fn tell_time(&self) -> Result<Bytes, Refusal> {
        let (replicated, local, platform) = self.0.clocks.get().ok_or(Refusal::NotAnswering)?;
        let reply = replicated.reply(local.now(), platform.unix_time());
        Ok(codec::encode(&reply).expect("it is plain data"))
    }

    async fn call(
        &self,
        function: &Mutex<Option<Weak<AnswerFn>>>,
        from: NodeId,
        request: Bytes,
    ) -> Result<Bytes, Refusal> {
        let Answering { call_timeout, permits, .. } = &*self.0;
        let limited = |bytes: Bytes| match bytes.len() {
            ..=QUESTION_BYTES_MAX => Ok(bytes),
            _ => Err(Refusal::TooLarge),
        };
        let request = limited(request)?;
        let function = function.lock().as_ref().and_then(Weak::upgrade);
        let function = function.ok_or(Refusal::NotAnswering)?;
        let _permit = permits.try_acquire().map_err(|_| Refusal::Busy)?;
        let answering = function(from, request);
        drop(function);
        limited(timeout(*call_timeout, answering).await.map_err(|_| Refusal::TimedOut)?)
    }
}

impl fmt::Debug for Answerer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answerer").finish_non_exhaustive()
    }
}

/// The RPC client of one node. It also registers the node's handlers.
pub(crate) struct Rpcs {
    id: NodeId,
    /// Weak, because a transport closes its connections when it is dropped.
    transport: Weak<dyn Peers>,
    answerer: Answerer,
    permits: Semaphore,
}

impl Rpcs {
    /// Connects the transport to a new answerer.
    pub(crate) fn start(
        id: NodeId,
        transport: &Arc<dyn Peers>,
        leadership: LeadershipWatch,
        call_timeout: Duration,
        reports: ReportReceiver,
    ) -> Self {
        let answerer = Answerer(Arc::new(Answering {
            leadership,
            call_timeout,
            function: Mutex::default(),
            replica: Mutex::default(),
            host: Mutex::default(),
            clocks: OnceLock::new(),
            permits: Semaphore::new(ANSWERING_MAX),
            reports,
        }));
        transport.answer_with(answerer.clone());
        let transport = Arc::downgrade(transport);
        Self { id, transport, answerer, permits: Semaphore::new(ASKING_MAX.get()) }
    }

    /// Handles the application's RPCs with `function` until it is dropped or replaced.
    pub(crate) fn answer_with(&self, function: &Arc<AnswerFn>) {
        *self.answerer.0.function.lock() = Some(Arc::downgrade(function));
    }

    /// Handles the RPCs of [`ask_replica`](Self::ask_replica) until `function` is dropped.
    pub(crate) fn answer_for_replica(&self, function: &Arc<AnswerFn>) {
        *self.answerer.0.replica.lock() = Some(Arc::downgrade(function));
    }

    /// Handles the RPCs of other hosts until `function` is dropped.
    #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
    pub(crate) fn answer_for_host(&self, function: &Arc<AnswerFn>) {
        *self.answerer.0.host.lock() = Some(Arc::downgrade(function));
    }

    #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
    pub(crate) fn answerer(&self) -> &Answerer {
        &self.answerer
    }

    /// Handles the RPCs of [`ask_for_time`](Self::ask_for_time) from now on.
    pub(crate) fn answer_for_clock(
        &self,
        replicated: &ReplicatedClock,
        local: Clock,
        platform: &Platform,
    ) {
        self.answerer.0.clocks.get_or_init(|| (replicated.clone(), local, platform.clone()));
    }

    /// Returns a peer's reading of the replicated clock, and its wall clock. Takes no permit, so that the RPCs of the
    /// application cannot delay it.
    pub(crate) async fn ask_for_time(&self, peer: NodeId) -> Result<TimeReply, AskError> {
        let request = Rpc::Time.encode();
        let asking = self.transport.upgrade().ok_or(AskError::Stopped)?.ask(peer, request);
        codec::decode(&decode(peer, &asking.await?)?).map_err(|_| AskError::NotAnswering(peer))
    }

    pub(crate) async fn ask_replica(
        &self,
        peer: NodeId,
        request: &ReplicaRpc,
    ) -> Result<Bytes, AskError> {
        let asking = self.ask_replica_without_timeout(peer, request);
        timeout(self.answerer.0.call_timeout, asking).await.map_err(|_| AskError::TimedOut(peer))?
    }

    pub(crate) async fn ask_replica_without_timeout(
        &self,
        peer: NodeId,
        request: &ReplicaRpc,
    ) -> Result<Bytes, AskError> {
        let request = request.encode();
        if request.len() > QUESTION_BYTES_MAX {
            return Err(AskError::TooLarge);
        }
        decode(peer, &self.send(peer, Rpc::ForReplica(request)).await?)
    }

    /// Waits until the rate limit of snapshots allows a reply of this size.
    pub(crate) async fn pace_snapshot(&self, bytes: usize) {
        if let Some(pause) =
            self.transport.upgrade().map(|transport| transport.pace_snapshot(bytes))
        {
            pause.await;
        }
    }

    pub(crate) async fn ask_leader(&self, request: Bytes) -> Result<Bytes, AskError> {
        if request.len() > QUESTION_BYTES_MAX {
            return Err(AskError::TooLarge);
        }
        let mut leadership = self.answerer.0.leadership.clone();
        let mut asked = None;
        let asking = async {
            let known = leadership.wait_for(|now| now.leader.is_some()).await;
            let leader = known.and_then(|known| known.leader).ok_or(AskError::Stopped)?;
            asked = Some(leader);
            tokio::select! {
                biased;
                changed = leadership.wait_for(|now| now.leader != Some(leader)) => {
                    Err(changed.map_or(AskError::Stopped, |_| AskError::LeaderChanged))
                }
                reply = self.send(leader, Rpc::ForLeader(request)) => decode(leader, &reply?),
            }
        };
        let answer = timeout(self.answerer.0.call_timeout, asking).await;
        answer.unwrap_or_else(|_| Err(asked.map_or(AskError::NoLeader, AskError::TimedOut)))
    }

    async fn send(&self, peer: NodeId, request: Rpc) -> Result<Bytes, AskError> {
        let _permit = self.permits.acquire().await;
        let request = request.encode();
        if peer == self.id {
            return Ok(self.answerer.answer(self.id, request).await);
        }
        let asking = self.transport.upgrade().ok_or(AskError::Stopped)?.ask(peer, request);
        asking.await
    }
}

/// Returns the payload of a reply of `leader`, or its refusal as an error.
fn decode(leader: NodeId, reply: &Bytes) -> Result<Bytes, AskError> {
    match Reply::decode(reply.clone()) {
        Some(Reply::Given(answer)) if answer.len() <= QUESTION_BYTES_MAX => Ok(answer),
        Some(Reply::Given(_) | Reply::Refused(Refusal::TooLarge)) => Err(AskError::TooLarge),
        Some(Reply::Refused(Refusal::NotLeader)) => Err(AskError::LeaderChanged),
        Some(Reply::Refused(Refusal::NotAnswering)) => Err(AskError::NotAnswering(leader)),
        Some(Reply::Refused(Refusal::Busy)) => Err(AskError::Busy(leader)),
        Some(Reply::Refused(Refusal::TimedOut)) => Err(AskError::TimedOut(leader)),
        None => {
            let reason = format!("its reply is of an unknown kind ({:?})", reply.first());
            Err(AskError::Unreachable { leader, reason })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Poll;

    use kontiki_core::{Envelope, RoleKind, Term, Transport};

    use super::*;
    use crate::status::Leadership;
    use crate::sync::watch;

    const LONG: Duration = Duration::from_secs(600);

    const EMPTY_QUESTION: Bytes = Bytes::from_static(&[0]);

    /// A transport with the default methods.
    struct Plain;

    impl Transport for Plain {
        fn send(&self, _: &mut Vec<Envelope>) {}
    }

    impl Peers for Plain {}

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn led_by(leader: u64) -> Leadership {
        let role = if leader == 1 { RoleKind::Leader } else { RoleKind::Follower };
        Leadership { term: Term(1), role, leader: NodeId::new(leader) }
    }

    /// Node 1, whose function counts the questions and never answers.
    struct Node {
        rpcs: Rpcs,
        leadership: watch::Sender<Leadership>,
        delivered: Arc<AtomicUsize>,
        kept: (Arc<dyn Peers>, Arc<AnswerFn>),
    }

    fn node(leader: u64, call_timeout: Duration) -> Node {
        let (leadership, seen) = watch::channel(led_by(leader));
        let transport: Arc<dyn Peers> = Arc::new(Plain);
        let (seen, reports) = (LeadershipWatch(seen), ReportReceiver::new(drop));
        let rpcs = Rpcs::start(id(1), &transport, seen, call_timeout, reports);
        let delivered = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&delivered);
        let function: Arc<AnswerFn> = Arc::new(move |_, _| {
            count.fetch_add(1, Ordering::Relaxed);
            Box::pin(pending())
        });
        rpcs.answer_with(&function);
        Node { rpcs, leadership, delivered, kept: (transport, function) }
    }

    /// Polls a future once, and checks that it has to wait.
    async fn begin<F: Future>(future: F) -> Pin<Box<F>> {
        let mut future = Box::pin(future);
        tokio::task::yield_now().await;
        assert!(poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_pending())).await);
        future
    }

    #[tokio::test]
    async fn every_question_ends_within_the_call_timeout() {
        let brief = Duration::from_millis(1);
        let answer = node(0, brief).rpcs.ask_leader(Bytes::new()).await;
        assert_eq!(answer, Err(AskError::NoLeader));
        let leader = node(1, brief);
        let answer = leader.rpcs.ask_leader(Bytes::new()).await;
        assert_eq!(answer, Err(AskError::TimedOut(id(1))));
        let reply = leader.rpcs.answerer.answer(id(2), EMPTY_QUESTION).await;
        assert_eq!(decode(id(1), &reply), Err(AskError::TimedOut(id(1))));
    }

    #[tokio::test]
    async fn a_question_ends_when_the_leader_changes_or_the_node_stops() {
        let Node { rpcs, leadership, kept: _kept, .. } = node(1, LONG);
        let asking = begin(rpcs.ask_leader(Bytes::new())).await;
        leadership.send_replace(led_by(0));
        assert_eq!(asking.await, Err(AskError::LeaderChanged));
        let reply = rpcs.answerer.answer(id(2), EMPTY_QUESTION).await;
        assert_eq!(decode(id(1), &reply), Err(AskError::LeaderChanged));
        let asking = begin(rpcs.ask_leader(Bytes::new())).await;
        drop(leadership);
        assert_eq!(asking.await, Err(AskError::Stopped));
    }

    #[tokio::test]
    async fn answering_ends_when_the_function_is_dropped() {
        let Node { rpcs, leadership: _leadership, kept, .. } = node(1, LONG);
        drop(kept);
        assert_eq!(rpcs.ask_leader(Bytes::new()).await, Err(AskError::NotAnswering(id(1))));
    }

    #[tokio::test]
    async fn a_transport_need_not_carry_questions() {
        let follower = node(2, LONG);
        let answer = follower.rpcs.ask_leader(Bytes::new()).await;
        assert_eq!(answer, Err(AskError::Unsupported(id(2))));
    }

    #[tokio::test]
    async fn limits_the_questions_in_flight() {
        let leader = node(1, LONG);
        let mut own = Vec::new();
        for _ in 0..=ASKING_MAX.get() {
            own.push(begin(leader.rpcs.ask_leader(Bytes::new())).await);
        }
        assert_eq!(leader.delivered.load(Ordering::Relaxed), ASKING_MAX.get());
        let receive = || leader.rpcs.answerer.answer(id(2), EMPTY_QUESTION);
        let mut received = Vec::new();
        for _ in ASKING_MAX.get()..ANSWERING_MAX {
            received.push(begin(receive()).await);
        }
        assert_eq!(decode(id(1), &receive().await), Err(AskError::Busy(id(1))));
        received.pop();
        drop(begin(receive()).await);
    }

    #[tokio::test]
    async fn rejects_invalid_questions_and_replies_of_peers() {
        let large = Bytes::from(vec![0; QUESTION_BYTES_MAX + 2]);
        let reply = node(1, LONG).rpcs.answerer.answer(id(2), large.clone()).await;
        for reply in [reply, large] {
            assert_eq!(decode(id(1), &reply), Err(AskError::TooLarge));
        }
        let answerer = node(1, LONG).rpcs.answerer;
        assert_eq!(
            answerer.answer(id(2), Rpc::LogSummary("junk".into()).encode()).await,
            Bytes::new()
        );
        for reply in [Bytes::new(), Bytes::from_static(&[99])] {
            assert!(matches!(decode(id(1), &reply), Err(AskError::Unreachable { .. })));
        }
    }
}
