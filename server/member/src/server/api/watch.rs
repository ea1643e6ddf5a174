//! The Watch service: delivers the events of keys in order, without gaps or duplicates.
//!
//! ```text
//!   client ─▶ requests ─▶ Hub, Registry ─▶ Queue ─▶ messages ─▶ client
//!                             ▲
//!                           Store
//! ```
//! - `index`, `ranges`: find the watches of a key
//! - `queue`: the bounded queue of replies to a stream
//! - `registry`: all watches, which are either synced or catching up from history
//! - `hub`: reads each event once for all watches
//! - `message`: converts replies to protobuf messages
//! - `previous`: reads the values that events have replaced
//! - `internal`: watches inside the server
//!
//! A slow client does not delay others. When its queue is full, its watches become unsynced, and
//! catch up from history once the client reads again.

mod hub;
mod index;
mod internal;
mod message;
mod previous;
mod queue;
mod ranges;
mod registry;

#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, interval_at};
use tokio_stream::Stream;
use tonic::{Code, Request, Response, Status, Streaming};

use super::Api;
use super::auth::Client;
use super::kv::run_read;
use super::large::{Large, Weigh};
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::watch_server::Watch;
use crate::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use crate::server::net::tracking::UNREAD_BYTES;
use crate::server::node::backend::stopped;
use crate::store::{AuthError, Caller};
use index::Keys;
use message::{Built, MessageLimits, Messages};
use queue::{BOUNDS, Next, Queue, Reply};
use registry::{Create, StreamSlot, WatchOptions};

pub(crate) use hub::Hub;
pub(crate) use internal::{InternalWatch, Update};
pub(crate) use registry::WatchCounts;

impl Watch for Api {
    type WatchStream = WatchReplies;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<WatchReplies>, Status> {
        self.require_leader(request.metadata()).await?;
        let wants_leader = self.wants_leader(request.metadata());
        let client = Client::of(&request);
        let queue = Arc::new(Queue::new(BOUNDS));
        let stream = self.hub.lock().await.open(Arc::clone(&queue));
        let large = Large::default();
        let (alive, disconnected) = oneshot::channel();
        let replies = WatchReplies {
            api: self.clone(),
            queue: Arc::clone(&queue),
            stream,
            messages: None,
            reading: None,
            announced: None,
            large: large.clone(),
            _alive: alive,
        };
        let session = Session { api: self.clone(), queue, stream, client, wants_leader };
        tokio::spawn(session.run(request.into_inner(), disconnected));
        let mut response = Response::new(replies);
        response.extensions_mut().insert(large);
        Ok(response)
    }
}

/// Handles the requests of a stream.
struct Session {
    api: Api,
    queue: Arc<Queue>,
    stream: StreamSlot,
    client: Client,
    wants_leader: bool,
}

impl Session {
    /// Runs until the client disconnects or the stream ends.
    async fn run(self, requests: Streaming<WatchRequest>, disconnected: oneshot::Receiver<()>) {
        let hub = Arc::clone(&self.api.hub);
        let mut stopping = hub.stopping();
        let end = tokio::select! {
            _ = disconnected => None,
            _ = stopping.wait_for(|is_stopping| *is_stopping) => Some(stopped()),
            status = self.api.stream_ends(self.wants_leader) => Some(status),
            status = self.serve(requests) => Some(status),
        };
        end.into_iter().for_each(|status| self.queue.end(status));
        hub.close(self.stream);
    }

    /// Handles requests until the client aborts the stream.
    async fn serve(&self, mut requests: Streaming<WatchRequest>) -> Status {
        let period = self.api.config.watch_progress_notify_interval;
        let mut ticks = interval_at(Instant::now() + period, period);
        loop {
            // Apply backpressure: a client that does not read replies cannot send more requests.
            let request = async {
                self.queue.room().await;
                requests.message().await
            };
            tokio::select! {
                _ = ticks.tick() => self.api.hub.lock().await.notify_idle(self.stream),
                request = request => match request {
                    Ok(Some(request)) => {
                        if let Err(status) = self.on_request(request).await {
                            return status;
                        }
                    }
                    // The client has closed its sending side, but still receives events.
                    Ok(None) => break,
                    Err(status) => return status,
                },
            }
        }
        loop {
            ticks.tick().await;
            self.api.hub.lock().await.notify_idle(self.stream);
        }
    }

    async fn on_request(&self, request: WatchRequest) -> Result<(), Status> {
        let hub = &self.api.hub;
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                // Credentials can expire during the stream.
                let created = match self.api.caller_in_stream(&self.client, &request).await {
                    Ok(caller) => hub.lock().await.create(self.stream, create(request, caller)),
                    Err(status) if status.code() == Code::Unauthenticated => {
                        hub.lock().await.refuse(self.stream, AuthError::InvalidToken);
                        status
                    }
                    Err(status) => return Err(status),
                };
                self.client.end_request(&created);
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                hub.lock().await.cancel(self.stream, cancel.watch_id)
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                hub.lock().await.request_progress(self.stream)
            }
            None => {}
        }
        Ok(())
    }
}

fn create(request: WatchCreateRequest, caller: Caller) -> Create {
    let filters = |filter: FilterType| request.filters.contains(&filter.into());
    Create {
        keys: Keys::new(&request.key, &request.range_end),
        watch_id: request.watch_id,
        start: request.start_revision,
        options: WatchOptions {
            puts: !filters(FilterType::Noput),
            deletions: !filters(FilterType::Nodelete),
            previous: request.prev_kv,
            progress: request.progress_notify,
            fragments: request.fragment,
        },
        caller,
    }
}

/// The stream of responses to a client.
pub(crate) struct WatchReplies {
    api: Api,
    queue: Arc<Queue>,
    stream: StreamSlot,
    /// The rest of the current reply.
    messages: Option<Messages>,
    /// The next message, while it is built on a blocking thread.
    reading: Option<JoinHandle<Result<Built, Status>>>,
    /// The next message, if it is large.
    announced: Option<Built>,
    large: Large,
    _alive: oneshot::Sender<()>,
}

impl Stream for WatchReplies {
    type Item = Result<WatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(built) = self.announced.take() {
            self.messages = built.rest;
            return Poll::Ready(Some(Ok(built.message)));
        }
        let built = loop {
            if let Some(reading) = &mut self.reading {
                let built = ready!(Pin::new(reading).poll(context));
                self.reading = None;
                break built.unwrap_or_else(|_| Err(stopped()));
            }
            let messages = match self.messages.take() {
                Some(messages) => messages,
                None => match ready!(self.queue.poll_next(context)) {
                    None => return Poll::Ready(None),
                    Some(Next::End(status)) => return Poll::Ready(Some(Err(status))),
                    Some(Next::Reply(reply)) => self.messages_of(reply),
                    Some(Next::ReplyAndRoom(reply)) => {
                        self.api.hub.on_room(self.stream);
                        self.messages_of(reply)
                    }
                },
            };
            if !messages.may_block() {
                break messages.next(&self.api.reader);
            }
            let reader = self.api.reader.clone();
            // This stream is not polled while its client does not read. Without a task of its own,
            // the read would keep its turn from other clients.
            self.reading = Some(tokio::spawn(run_read(move || messages.next(&reader))));
        };
        // An error ends the response.
        let built = built?;
        if built.message.is_large() {
            self.announced = Some(built);
            self.large.announce();
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.messages = built.rest;
        Poll::Ready(Some(Ok(built.message)))
    }
}

impl WatchReplies {
    fn messages_of(&self, reply: Reply) -> Messages {
        let header = self.api.header(reply.revision);
        let limits = MessageLimits { bytes: self.api.message_bytes_max(), budget: &UNREAD_BYTES };
        Messages::new(reply, header, limits)
    }
}
