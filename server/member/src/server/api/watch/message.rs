//! Converts replies to protobuf messages of a limited size.
//!
//! A reply is split between revisions, because clients resume after the last revision that they
//! have seen. A single revision that exceeds the limit is sent in fragments if the client supports
//! them. Otherwise it is one message, which must fit in the budget for responses.

use std::collections::VecDeque;
use std::sync::Arc;

use prost::Message;
use tonic::Status;

use super::previous;
use super::queue::{Change, Content, Denied, EventFormat, Previous, Reply};
use crate::proto::etcdserverpb::{ResponseHeader, WatchResponse};
use crate::proto::mvccpb::Event;
use crate::server::net::budget::{Budget, Share};
use crate::server::net::limits::LARGE_BYTES_MIN;
use crate::store::{KvError, StoreReader};

/// The number of events up to which messages are built on the current thread.
const QUICK_EVENTS_MAX: usize = 2000;

/// The limits of a message.
#[derive(Clone, Copy)]
pub(super) struct MessageLimits {
    /// Messages are smaller, unless they contain a single revision, or in fragments a single event.
    pub bytes: usize,
    /// Is charged for large messages from their first event until they are encoded.
    pub budget: &'static Budget,
}

/// The messages of a reply.
pub(super) struct Messages {
    head: WatchResponse,
    changes: std::vec::IntoIter<Arc<Change>>,
    format: EventFormat,
    /// The first events of the next message. They belong to one revision.
    held: VecDeque<Event>,
    /// The charge for `held`.
    share: Share,
    limits: MessageLimits,
    may_block: bool,
}

/// A message of a reply.
pub(super) struct Built {
    pub message: WatchResponse,
    pub rest: Option<Messages>,
    _share: Share,
}

impl Messages {
    /// Creates the messages of a reply, of which there is at least one.
    pub fn new(reply: Reply, header: Option<ResponseHeader>, limits: MessageLimits) -> Self {
        let mut head = WatchResponse { header, watch_id: reply.watch_id, ..Default::default() };
        let mut events = (Vec::new(), EventFormat { previous: false, fragments: false });
        match reply.content {
            Content::Created => head.created = true,
            Content::Refused(reason) => {
                (head.created, head.canceled) = (true, true);
                head.cancel_reason = reason.to_owned();
            }
            Content::Denied(denied, error) => {
                (head.created, head.canceled) = (denied == Denied::New, true);
                // The text of a gRPC error in Go, as in etcd.
                let code = format!("{:?}", KvError::Auth(error).code());
                head.cancel_reason = format!("rpc error: code = {code} desc = {error}");
            }
            Content::Events(changes, format) => events = (changes, format),
            Content::Canceled => head.canceled = true,
            Content::Compacted(revision) => {
                (head.canceled, head.compact_revision) = (true, revision);
            }
            Content::Progress => {}
        }
        let (changes, format) = events;
        let may_block = changes.len() > QUICK_EVENTS_MAX
            || format.previous && changes.iter().any(|it| it.is_previous_unread());
        let (changes, held) = (changes.into_iter(), VecDeque::new());
        Self { head, changes, format, held, share: Share::of(limits.budget), limits, may_block }
    }

    /// Returns true if [`next`](Self::next) reads from the store, or has many events.
    pub fn may_block(&self) -> bool {
        self.may_block
    }

    /// Builds the next message.
    ///
    /// # Errors
    /// Fails if the message exceeds the budget, or if a previous value cannot be read. The stream
    /// must end then, because events are missing.
    pub fn next(mut self, reader: &StoreReader) -> Result<Built, Status> {
        let mut message = self.head.clone();
        let mut share = std::mem::replace(&mut self.share, Share::of(self.limits.budget));
        // Include the `fragment` field, which takes two bytes.
        let mut bytes = message.encoded_len() + 2;
        // The position of the first event of the last revision.
        let mut last_revision = 0;
        while let Some(event) = self.event(reader)? {
            let position = message.events.len();
            if message.events.last().is_some_and(|last| revision(last) != revision(&event)) {
                last_revision = position;
            }
            let len = event.encoded_len();
            bytes += 1 + prost::length_delimiter_len(len) + len;
            charge(&mut share, bytes, &event)?;
            message.events.push(event);
            let end =
                if last_revision == 0 && self.format.fragments { position } else { last_revision };
            if bytes >= self.limits.bytes && end > 0 {
                message.fragment = last_revision == 0;
                message.events.drain(end..).rev().for_each(|event| self.held.push_front(event));
                let held = self.held.iter().map(Message::encoded_len).sum();
                charge(&mut self.share, held, &self.held[0])?;
                return Ok(Built { message, rest: Some(self), _share: share });
            }
        }
        Ok(Built { message, rest: None, _share: share })
    }

    fn event(&mut self, reader: &StoreReader) -> Result<Option<Event>, Status> {
        if let Some(event) = self.held.pop_front() {
            return Ok(Some(event));
        }
        let Some(change) = self.changes.next() else { return Ok(None) };
        let previous = match &change.previous {
            _ if !self.format.previous => Previous::Missing,
            Previous::Unread => previous::read(reader, &change)?,
            known => known.clone(),
        };
        let prev_kv = match previous {
            Previous::Found(kv) => Some(kv),
            Previous::Missing => None,
            Previous::Unread => return Err(compacted(&change.event)),
        };
        Ok(Some(Event { prev_kv, ..change.event.clone() }))
    }
}

fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Charges for a message of `bytes` that includes `event`. Small messages are free, so that large
/// ones do not block them.
fn charge(share: &mut Share, bytes: usize, event: &Event) -> Result<(), Status> {
    if bytes < LARGE_BYTES_MIN || share.set(bytes).is_ok() {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!(
        "etcdserver: the events of revision {} exceed the free memory for responses; retry, or \
         watch with fragment",
        revision(event)
    )))
}

/// Returns an error on which clients resume their watches, and learn of the compaction.
fn compacted(event: &Event) -> Status {
    Status::unavailable(format!(
        "etcdserver: revision {} was compacted before its previous values were sent; resume the \
         watch",
        revision(event)
    ))
}
