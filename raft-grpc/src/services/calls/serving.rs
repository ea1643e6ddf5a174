//! RPC multiplexing, server side: admits call streams, and handles their calls with admission
//! control on their number, rate and size. A call beyond the number or the rate is refused as busy,
//! not queued.
//!
//! A peer must pass the handshake, and its stream ends once it is no longer admitted. A *caller*, a
//! process outside the group, may present no other certificate than that of a caller.
//!
//! One task polls all calls of a stream, so that those which arrive together reach the engine together.
//! The task never waits for the connection, because a call may hold a lock that other streams need.

use std::collections::BTreeMap;
use std::mem;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{AbortHandle, Abortable, FutureExt};
use futures_util::stream::FuturesUnordered;
use kontiki_platform::{Boxed, in_task};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

use super::{Calls, STREAM};
use crate::handshake::Handshaker;
use crate::net::incoming::{Client, Role};
use crate::net::liveness::every;
use crate::peers::calls::{CALL_BYTES_MIN, OVERHEAD_BYTES, PENDING_BYTES_MAX};
use crate::peers::peer::Peer;
use crate::protocol::hello::Hello;
use crate::protocol::proto::line_reply::Body;
use crate::protocol::proto::lines_server::Lines;
use crate::protocol::proto::{Greeting, LineCall, LineReply};

/// The most replies that are queued for the connection. A further one ends the stream.
const REPLIES_MAX: usize = PENDING_BYTES_MAX / CALL_BYTES_MIN;

/// The limits that each node has for callers that are no members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias("admission control", "rate limit"))]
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

pub(crate) type CallerFn = dyn Fn(Bytes) -> Boxed<'static, Bytes> + Send + Sync;
pub(crate) type CountFn = fn(&[u8]) -> usize;
type ReplyStream = Pin<Box<dyn Stream<Item = Result<LineReply, Status>> + Send>>;

/// A reply, with the permits for its bytes.
type Reply = (LineReply, Option<OwnedSemaphorePermit>);

/// The id of a call, and its answer unless the function has panicked.
type Answered = (u64, Option<Bytes>);

impl Calls {
    /// Turns the service for callers on. Only the first call has an effect.
    pub(crate) fn serve_callers(
        &self,
        limits: CallerLimits,
        count: CountFn,
        answer: Arc<CallerFn>,
    ) {
        let service = Service { limits, count, answer, bytes: permits(PENDING_BYTES_MAX) };
        let streams = permits(limits.connections);
        self.of_callers.get_or_init(|| ServedCallers { service, streams });
    }

    /// Returns the size limit of a caller's message.
    pub(crate) fn caller_bytes_max(&self) -> usize {
        let limit = self.of_callers.get().map(|served| served.service.limits.call_bytes);
        limit.map_or(0, |bytes| bytes.saturating_add(OVERHEAD_BYTES))
    }
}

/// The service for callers.
pub(super) struct ServedCallers {
    service: Service,
    /// A permit for each stream that may still open.
    streams: Arc<Semaphore>,
}

#[derive(Clone)]
struct Service {
    limits: CallerLimits,
    count: CountFn,
    answer: Arc<CallerFn>,
    /// A permit for each byte of calls that may still begin.
    bytes: Arc<Semaphore>,
}

/// The other end of a stream.
enum Party {
    Peer { hello: Hello, peer: Arc<Peer> },
    Caller { _permit: OwnedSemaphorePermit },
}

#[tonic::async_trait]
impl Lines for Calls {
    type OfPeerStream = ReplyStream;
    type OfCallerStream = ReplyStream;

    async fn of_peer(
        &self,
        request: Request<Streaming<LineCall>>,
    ) -> Result<Response<ReplyStream>, Status> {
        let (hello, peer) = self.handshaker.accept(&request).await?;
        let answer = Arc::clone(self.peer_function()?);
        let id = peer.id;
        let call_bytes = self.handshaker.config().message_bytes_max.saturating_sub(OVERHEAD_BYTES);
        let service = Service {
            limits: CallerLimits { calls: usize::MAX, call_bytes, ..CallerLimits::default() },
            count: |_| 1,
            answer: Arc::new(move |payload| {
                let answer = Arc::clone(&answer);
                Box::pin(in_task(async move { answer(id, payload).await }))
            }),
            bytes: permits(PENDING_BYTES_MAX),
        };
        let party = Party::Peer { hello, peer: Arc::clone(&peer) };
        let replies = serve(&self.handshaker, service, party, request.into_inner())?;
        Ok(self.handshaker.response(&peer, STREAM, replies))
    }

    async fn of_caller(
        &self,
        request: Request<Streaming<LineCall>>,
    ) -> Result<Response<ReplyStream>, Status> {
        let Some(ServedCallers { service, streams }) = self.of_callers.get() else {
            return Err(Status::permission_denied(
                "this node serves no callers; start it with Builder::serve_callers",
            ));
        };
        let caller = Client::of(&request).expect("the route has added it");
        // A caller without a certificate has come through an address that the settings leave open.
        if caller.certificate.is_some() && !caller.may_only_call() {
            return Err(Status::permission_denied(
                "this node needs the certificate of a caller; make one with kontiki cert caller, \
                 or pass the secret for callers",
            ));
        }
        self.handshaker.introduction()?;
        let max = service.limits.connections;
        let permit = Arc::clone(streams).try_acquire_owned().ok();
        let Some(_permit) = permit.filter(|_| caller.accept_as(Role::Caller, max)) else {
            return Err(Status::resource_exhausted(format!(
                "this node has {max} connections of callers; raise CallerLimits::connections"
            )));
        };
        let party = Party::Caller { _permit };
        serve(&self.handshaker, service.clone(), party, request.into_inner()).map(Response::new)
    }
}

fn serve(
    handshaker: &Arc<Handshaker>,
    service: Service,
    party: Party,
    calls: Streaming<LineCall>,
) -> Result<ReplyStream, Status> {
    let closing = handshaker.peers.closing();
    handshaker.check_open()?;
    let (replies, queued) = mpsc::channel(REPLIES_MAX);
    let stream = ServedStream {
        handshaker: Arc::clone(handshaker),
        service,
        party,
        greeting: Greeting::default(),
        answers: FuturesUnordered::new(),
        running: BTreeMap::new(),
        running_calls: 0,
        unread: permits(PENDING_BYTES_MAX),
        second_began: Instant::now(),
        calls_in_second: 0,
    };
    handshaker.dialer.runtime.spawn(async move {
        tokio::select! {
            biased;
            () = closing => {}
            () = replies.closed() => {}
            ended = stream.run(calls, &replies) => {
                if let Err(status) = ended {
                    // Ignore the error: the other end also notices that the stream has ended.
                    drop(replies.try_send(Err(status)));
                }
            }
        }
    });
    Ok(Box::pin(ReceiverStream::new(queued).map(|queued| queued.map(|(reply, _)| reply))))
}

struct ServedStream {
    handshaker: Arc<Handshaker>,
    service: Service,
    party: Party,
    /// The last greeting that was sent.
    greeting: Greeting,
    answers: FuturesUnordered<Abortable<Boxed<'static, Answered>>>,
    /// Each payload in flight with the number of its calls, and the sum of those numbers.
    running: BTreeMap<u64, (AbortHandle, usize)>,
    running_calls: usize,
    /// A permit for each byte of answers that may still wait to be read.
    unread: Arc<Semaphore>,
    second_began: Instant,
    calls_in_second: usize,
}

impl ServedStream {
    /// Runs until the stream ends or carries invalid data, or its peer is no longer admitted.
    async fn run(
        mut self,
        mut calls: Streaming<LineCall>,
        replies: &mpsc::Sender<Result<Reply, Status>>,
    ) -> Result<(), Status> {
        let mut checks = every(self.handshaker.config().keepalive_interval);
        let mut reply = self.greet();
        loop {
            if let Some(reply) = reply {
                let unread = |_| Status::resource_exhausted("too many replies are unread");
                replies.try_send(Ok(reply)).map_err(unread)?;
            }
            reply = tokio::select! {
                biased;
                _ = checks.tick() => {
                    self.check_admitted()?;
                    self.greet()
                }
                Some(ended) = self.answers.next() => ended.ok().map(|it| self.on_answer(it)),
                call = calls.message() => {
                    let Some(call) = call? else { return Ok(()) };
                    self.check_admitted()?;
                    self.on_call(call)
                }
            };
        }
    }

    fn check_admitted(&self) -> Result<(), Status> {
        match &self.party {
            Party::Peer { hello, peer } => self.handshaker.check_still_admitted(hello, peer),
            Party::Caller { .. } => Ok(()),
        }
    }

    /// Returns a greeting if the other end does not know the size limit yet, or is a caller that
    /// does not know the present members.
    fn greet(&mut self) -> Option<Reply> {
        let introduction = match self.party {
            Party::Peer { .. } => None,
            Party::Caller { .. } => Some(self.handshaker.introduction().ok()?),
        };
        let new = Greeting { introduction, call_bytes_max: self.service.limits.call_bytes as u64 };
        let is_news = mem::replace(&mut self.greeting, new.clone()) != new;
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
            (id, AssertUnwindSafe(answering).catch_unwind().await.ok())
        });
        self.answers.push(Abortable::new(answering, registration));
        None
    }

    fn on_answer(&mut self, (id, answer): Answered) -> Reply {
        self.remove(id);
        let available = answer.as_ref().and_then(|answer| reserve(&self.unread, answer.len()));
        let answer = answer.filter(|_| available.is_some());
        let body = answer.map_or(Body::IsDropped(true), Body::Payload);
        (LineReply { id, body: Some(body) }, available)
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
fn reserve(available: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    Arc::clone(available).try_acquire_many_owned(bytes.min(PENDING_BYTES_MAX) as u32).ok()
}
