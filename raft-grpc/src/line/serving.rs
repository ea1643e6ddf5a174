//! Admits lines, and answers their calls within limits.
//!
//! One task polls all calls of a line, so that those which arrive together reach the engine together.
//! The task never waits for the connection, because a call may hold a lock that other lines need.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, mem};

use bytes::Bytes;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::FuturesUnordered;
use kontiki_core::NodeId;
use kontiki_platform::{Boxed, in_task};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

use super::OVERHEAD_BYTES;
use crate::caller::{Caller, Role};
use crate::liveness::every;
use crate::proto::line_reply::Body;
use crate::proto::lines_server::Lines;
use crate::proto::{Greeting, LineCall, LineReply};
use crate::questions::STREAM;
use crate::service::PeerService;
use crate::shared::Shared;
use crate::tls::Tls;
use crate::transport::GrpcTransport;

/// The size of the calls in flight, for all callers together and for each peer. Each line may also
/// have answers of this size that wait to be read.
const PENDING_BYTES_MAX: usize = 64 << 20;

/// The size that a call counts as, at least.
const CALL_BYTES_MIN: usize = 1 << 10;

/// The most replies that are queued for the connection. A further one ends the line.
const REPLIES_MAX: usize = PENDING_BYTES_MAX / CALL_BYTES_MIN;

/// The limits that each node has for callers that are no members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallerLimits {
    /// The number of connections. A caller has one to each node. Default 512.
    pub connections: usize,
    /// The number of calls in flight on one connection, with queries that wait. Default 4096.
    pub calls: usize,
    /// The number of calls in one second on one connection. Default 500 000.
    pub calls_per_second: usize,
    /// The size of a command or a query, with a header of about 100 bytes. Default 1 MiB.
    pub call_bytes: usize,
}

impl Default for CallerLimits {
    fn default() -> Self {
        Self { connections: 512, calls: 4096, calls_per_second: 500_000, call_bytes: 1 << 20 }
    }
}

type AnswerFn = dyn Fn(Bytes) -> Boxed<'static, Bytes> + Send + Sync;
type CountFn = fn(&[u8]) -> usize;
type ReplyStream = Pin<Box<dyn Stream<Item = Result<LineReply, Status>> + Send>>;

/// A reply, with the permits for its bytes.
type Reply = (LineReply, Option<OwnedSemaphorePermit>);

impl GrpcTransport {
    /// Answers the calls of processes that are no members. A payload may stand for several calls, which
    /// `count` tells. Only the first call of this method has an effect.
    #[doc(hidden)]
    pub fn serve_callers(&self, limits: CallerLimits, count: CountFn, answer: Arc<AnswerFn>) {
        let service = Service { limits, count, answer, bytes: permits(PENDING_BYTES_MAX) };
        self.shared.served_callers.0.get_or_init(|| (service, permits(limits.connections)));
    }
}

/// The service for callers once it is on, and a permit for each line that may still open.
#[derive(Default)]
pub(crate) struct ServedCallers(OnceLock<(Service, Arc<Semaphore>)>);

impl ServedCallers {
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.0.get().map_or(0, |(it, _)| it.limits.call_bytes.saturating_add(OVERHEAD_BYTES))
    }
}

impl fmt::Debug for ServedCallers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServedCallers").field(&self.0.get().map(|(it, _)| it.limits)).finish()
    }
}

#[derive(Clone)]
struct Service {
    limits: CallerLimits,
    count: CountFn,
    answer: Arc<AnswerFn>,
    /// A permit for each byte of calls that may still begin.
    bytes: Arc<Semaphore>,
}

/// The other end of a line.
enum Party {
    Peer(NodeId),
    Caller { greeting: Greeting, _line: OwnedSemaphorePermit },
}

#[tonic::async_trait]
impl Lines for PeerService {
    type OfPeerStream = ReplyStream;
    type OfCallerStream = ReplyStream;

    async fn of_peer(
        &self,
        request: Request<Streaming<LineCall>>,
    ) -> Result<Response<ReplyStream>, Status> {
        let (_, peer) = self.accept_handshake(&request).await?;
        let answer = Arc::clone(self.shared.answerer.function()?);
        let id = peer.id;
        let service = Service {
            limits: CallerLimits { calls: usize::MAX, ..CallerLimits::default() },
            count: |_| 1,
            answer: Arc::new(move |question| Box::pin(in_task(answer(id, question)))),
            bytes: permits(PENDING_BYTES_MAX),
        };
        let mut response = serve(&self.shared, service, Party::Peer(id), request.into_inner())?;
        self.shared.hello(&peer, STREAM).write(response.metadata_mut());
        Ok(response)
    }

    async fn of_caller(
        &self,
        request: Request<Streaming<LineCall>>,
    ) -> Result<Response<ReplyStream>, Status> {
        let Some((service, lines)) = self.shared.served_callers.0.get() else {
            return Err(Status::permission_denied(
                "this node serves no callers; start it with Builder::serve_callers",
            ));
        };
        let caller = Caller::of(&request).expect("the route has added it");
        if self.shared.tls.as_ref().is_some_and(Tls::has_authority) && !caller.may_only_call() {
            return Err(Status::permission_denied(
                "this node needs the certificate of a caller; make one with kontiki cert caller, \
                 and use an https address",
            ));
        }
        self.shared.introduction()?;
        let max = service.limits.connections;
        let line = Arc::clone(lines).try_acquire_owned().ok();
        let Some(_line) = line.filter(|_| caller.accept_as(Role::Caller, max)) else {
            return Err(Status::resource_exhausted(format!(
                "this node has {max} connections of callers; raise CallerLimits::connections"
            )));
        };
        let party = Party::Caller { greeting: Greeting::default(), _line };
        serve(&self.shared, service.clone(), party, request.into_inner())
    }
}

fn serve(
    shared: &Arc<Shared>,
    service: Service,
    party: Party,
    calls: Streaming<LineCall>,
) -> Result<Response<ReplyStream>, Status> {
    let closing = Arc::clone(&shared.closing).notified_owned();
    shared.check_open()?;
    let (replies, queued) = mpsc::channel(REPLIES_MAX);
    let line = ServedLine {
        shared: Arc::clone(shared),
        service,
        party,
        answers: FuturesUnordered::new(),
        running: BTreeMap::new(),
        running_calls: 0,
        unread: permits(PENDING_BYTES_MAX),
        second_began: Instant::now(),
        calls_in_second: 0,
    };
    shared.runtime.spawn(async move {
        tokio::select! {
            biased;
            () = closing => {}
            () = replies.closed() => {}
            _ = line.run(calls, &replies) => {}
        }
    });
    Ok(Response::new(Box::pin(ReceiverStream::new(queued).map(|(reply, _)| Ok(reply)))))
}

struct ServedLine {
    shared: Arc<Shared>,
    service: Service,
    party: Party,
    answers: FuturesUnordered<Abortable<Boxed<'static, (u64, Bytes)>>>,
    /// Each payload in flight with the number of its calls, and the sum of those numbers.
    running: BTreeMap<u64, (AbortHandle, usize)>,
    running_calls: usize,
    /// A permit for each byte of answers that may still wait to be read.
    unread: Arc<Semaphore>,
    second_began: Instant,
    calls_in_second: usize,
}

impl ServedLine {
    /// Runs until the line ends or carries junk, or its peer is removed.
    async fn run(
        mut self,
        mut calls: Streaming<LineCall>,
        replies: &mpsc::Sender<Reply>,
    ) -> Option<Infallible> {
        let mut checks = every(self.shared.config.keepalive_interval);
        let mut reply = self.greet();
        loop {
            if let Some(reply) = reply {
                replies.try_send(reply).ok()?;
            }
            reply = tokio::select! {
                biased;
                _ = checks.tick() => match self.party {
                    Party::Peer(id) if self.shared.peer(id).is_none() => return None,
                    _ => self.greet(),
                },
                Some(ended) = self.answers.next() => ended.ok().map(|it| self.on_answer(it)),
                call = calls.message() => self.on_call(call.ok()??),
            };
        }
    }

    /// Returns a greeting if a caller does not know the present members.
    fn greet(&mut self) -> Option<Reply> {
        let Party::Caller { greeting, .. } = &mut self.party else { return None };
        let new = Greeting {
            introduction: Some(self.shared.introduction().ok()?),
            call_bytes_max: self.service.limits.call_bytes as u64,
        };
        let is_news = mem::replace(greeting, new.clone()) != new;
        is_news.then_some((LineReply { id: 0, body: Some(Body::Greeting(new)) }, None))
    }

    /// Begins or cancels a call. Returns the reply to one that is refused.
    fn on_call(&mut self, LineCall { id, payload }: LineCall) -> Option<Reply> {
        self.remove(id).inspect(AbortHandle::abort);
        let payload = payload?;
        let calls = (self.service.count)(&payload);
        let Some(admitted) = self.admit(&payload, calls) else {
            return Some((LineReply { id, body: Some(Body::IsBusy(true)) }, None));
        };
        let (handle, registration) = AbortHandle::new_pair();
        self.running.insert(id, (handle, calls));
        self.running_calls += calls;
        let answering = (self.service.answer)(payload);
        let answering = Box::pin(async move {
            let _admitted = admitted;
            (id, answering.await)
        });
        self.answers.push(Abortable::new(answering, registration));
        None
    }

    fn on_answer(&mut self, (id, answer): (u64, Bytes)) -> Reply {
        self.remove(id);
        let room = reserve(&self.unread, answer.len());
        let body = if room.is_some() { Body::Payload(answer) } else { Body::IsDropped(true) };
        (LineReply { id, body: Some(body) }, room)
    }

    fn remove(&mut self, id: u64) -> Option<AbortHandle> {
        let (handle, calls) = self.running.remove(&id)?;
        self.running_calls -= calls;
        Some(handle)
    }

    fn admit(&mut self, payload: &Bytes, calls: usize) -> Option<OwnedSemaphorePermit> {
        if self.second_began.elapsed() >= Duration::from_secs(1) {
            self.second_began = Instant::now();
            self.calls_in_second = 0;
        }
        let Service { limits, bytes, .. } = &self.service;
        if self.running_calls + calls > limits.calls
            || self.calls_in_second + calls > limits.calls_per_second
        {
            return None;
        }
        self.calls_in_second += calls;
        reserve(bytes, payload.len().max(calls * CALL_BYTES_MIN))
    }
}

fn permits(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)))
}

/// A message above the whole limit passes alone.
fn reserve(room: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    Arc::clone(room).try_acquire_many_owned(bytes.min(PENDING_BYTES_MAX) as u32).ok()
}
