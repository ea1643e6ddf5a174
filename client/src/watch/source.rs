//! The stream of one watch, which is opened again where it has ended.
//!
//! ```text
//!            created                      stream ends, member fails, no leader
//!   opening ─────────► open at revision r ───────────────────────────────────► opening
//!      ▲                   │ events up to revision s: r = s + 1                 from r
//!      └───── pause ◄──────┴─ r is compacted, or the watch is rejected: end
//! ```
//!
//! Events and the progress notifications of this watch advance r. Responses to a manual progress
//! request do not: in etcd 3.4 and early 3.5 they can overtake events. Fragments of a revision are
//! buffered until it is complete.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

use super::{Changes, WatchError};
use crate::client::{Client, Retry};
use crate::error::{ClientError, ErrorStatus, Fate};
use crate::login::is_token_refused;
use crate::proto::etcdserverpb::watch_client::WatchClient;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use crate::proto::mvccpb::Event;

/// Minimum time between two attempts to open the stream.
const REOPEN_AFTER: Duration = Duration::from_millis(100);
/// Permits long responses: one may hold the events of many revisions.
const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

pub(super) struct Source {
    client: Client,
    /// The original request, with `start_revision` set to the next expected revision.
    request: WatchCreateRequest,
    stream: Option<Stream>,
    opened_at: Instant,
    /// The events of an incomplete revision.
    fragments: Vec<Event>,
    end: Option<WatchError>,
}

/// The open stream of a watch.
struct Stream {
    responses: Streaming<WatchResponse>,
    /// Ends the requests when it is dropped. Without the end, the watch would stay open.
    requests: mpsc::Sender<WatchRequest>,
    watch_id: i64,
}

impl Source {
    pub(super) async fn open(
        client: Client,
        mut request: WatchCreateRequest,
    ) -> Result<Self, ClientError> {
        let (stream, created) = open(&client, &request).await?;
        if let Some(header) = &created.header
            && request.start_revision <= 0
            && !created.canceled
        {
            request.start_revision = header.revision + 1;
        }
        let mut source = Self {
            client,
            request,
            stream: Some(stream),
            opened_at: Instant::now(),
            fragments: Vec::new(),
            end: None,
        };
        source.on_response(created);
        Ok(source)
    }

    /// Returns the next events or progress notification.
    pub(super) async fn next(&mut self) -> Result<Changes, WatchError> {
        loop {
            if let Some(end) = &self.end {
                return Err(end.clone());
            }
            let Some(stream) = &mut self.stream else {
                self.reopen().await;
                continue;
            };
            match stream.responses.message().await {
                Ok(Some(response)) => {
                    if let Some(changes) = self.on_response(response) {
                        return Ok(changes);
                    }
                }
                Ok(None) => self.stream = None,
                Err(status) => {
                    self.stream = None;
                    if Fate::of(&status) == Fate::Refused {
                        self.end = Some(WatchError::Refused(ErrorStatus(status)));
                    }
                }
            }
        }
    }

    /// Returns the first revision whose events were not all returned yet.
    pub(super) fn next_revision(&self) -> i64 {
        self.request.start_revision
    }

    /// Closes the stream until the next call of [`next`](Self::next).
    pub(super) async fn pause(&mut self) {
        let Some(Stream { mut responses, requests, watch_id }) = self.stream.take() else { return };
        // The stream is dropped only after its last event. HTTP/2 counts data for a dropped stream as an
        // error, and closes the connection after many.
        let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
        drop(requests.try_send(WatchRequest { request_union: Some(cancel) })); // It has room.
        let drain = async {
            while let Ok(Some(response)) = responses.message().await
                && !response.canceled
            {}
        };
        let _ = timeout(self.client.timeouts().command, drain).await;
    }

    async fn reopen(&mut self) {
        sleep_until(self.opened_at + REOPEN_AFTER).await;
        let opened = open(&self.client, &self.request).await;
        self.opened_at = Instant::now();
        self.fragments.clear();
        match opened {
            Ok((stream, created)) => {
                self.stream = Some(stream);
                self.on_response(created);
            }
            Err(ClientError::Refused(refusal)) => self.end = Some(WatchError::Refused(refusal)),
            Err(ClientError::Unreachable(_) | ClientError::Unknown { .. }) => {}
        }
    }

    /// Processes a response. Returns the changes to report, if any.
    fn on_response(&mut self, response: WatchResponse) -> Option<Changes> {
        if response.canceled {
            self.stream = None;
            self.end = Some(match response.compact_revision {
                0 => WatchError::Cancelled { reason: response.cancel_reason },
                revision => WatchError::Compacted { revision },
            });
            return None;
        }
        if response.created {
            return None;
        }
        let revision = response.header.map_or(0, |header| header.revision);
        if response.events.is_empty() && !response.fragment && self.fragments.is_empty() {
            if response.watch_id >= 0 {
                self.request.start_revision = self.request.start_revision.max(revision + 1);
            }
            return Some(Changes { revision, events: Vec::new() });
        }
        let due = self.request.start_revision;
        let is_due = |event: &Event| revision_of(event) >= due;
        self.fragments.extend(response.events.into_iter().filter(is_due));
        if response.fragment || self.fragments.is_empty() {
            return None;
        }
        let events = std::mem::take(&mut self.fragments);
        let last = events.iter().map(revision_of).max().unwrap_or(0);
        self.request.start_revision = due.max(last + 1);
        Some(Changes { revision, events })
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Opens the stream of a watch on the first member that has a leader and confirms the watch.
async fn open(
    client: &Client,
    create: &WatchCreateRequest,
) -> Result<(Stream, WatchResponse), ClientError> {
    let send = |channel, create| async move {
        let create = RequestUnion::CreateRequest(create);
        // The requests do not end before the watch: some servers end it when they do.
        let (requests, receiver) = mpsc::channel(1);
        drop(requests.try_send(WatchRequest { request_union: Some(create) })); // It has room.
        let mut request = Request::new(ReceiverStream::new(receiver));
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let mut client = WatchClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        let mut responses = client.watch(request).await?.into_inner();
        match responses.message().await? {
            Some(created) if created.canceled && is_token_refused(&created.cancel_reason) => {
                Err(Status::unauthenticated(created.cancel_reason))
            }
            Some(created) if created.created => {
                let stream = Stream { responses, requests, watch_id: created.watch_id };
                Ok(Response::new((stream, created)))
            }
            _ => Err(Status::unavailable("the stream did not begin with the created watch")),
        }
    };
    client.call(Retry::Safe, create.clone(), send).await
}
