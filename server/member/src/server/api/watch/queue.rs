//! The queue of replies to a stream. It preserves their order and has a limited size.
//!
//! ```text
//!   hub, requests ─▶ offer ─▶ [ replies ] ─▶ poll ─▶ client
//!                      └─ full: the watch becomes unsynced, and is resumed when there is room
//! ```
//! The queue accepts a reply of any size while it is below its [`Bounds`]. The events of a revision
//! are never split, so a single reply can exceed the limit.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tonic::Status;

use super::registry::Watch;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::store::AuthError;

/// The limits of a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub replies: usize,
    /// The total size of keys and values.
    pub bytes: usize,
}

/// The limits for the stream of a client.
pub(super) const BOUNDS: Bounds = Bounds { replies: 512, bytes: 512 << 10 };

/// The size of a reply without its keys and values.
const REPLY_BYTES: usize = 64;

/// A change of a key, shared by all watches that receive it.
#[derive(Debug)]
pub(super) struct Change {
    /// The event without the previous value.
    pub event: Event,
    pub previous: Previous,
}

/// The previous value of a changed key.
#[derive(Clone, Debug)]
pub(super) enum Previous {
    /// Not read yet; see [`previous`](super::previous).
    Unread,
    /// The key did not exist, or its previous version was compacted.
    Missing,
    Found(KeyValue),
}

impl Change {
    pub fn new(event: Event) -> Self {
        let is_replacing =
            event.kv.as_ref().is_some_and(|kv| kv.create_revision != kv.mod_revision);
        let previous = if is_replacing { Previous::Unread } else { Previous::Missing };
        Self { event, previous }
    }

    /// Returns the size of the event and of its previous value in memory.
    pub fn bytes(&self) -> usize {
        let len = |kv: &KeyValue| kv.key.len() + kv.value.len() + 48;
        let before = if let Previous::Found(kv) = &self.previous { len(kv) } else { 0 };
        self.event.kv.as_ref().map_or(0, len) + before
    }

    pub fn is_previous_unread(&self) -> bool {
        matches!(self.previous, Previous::Unread)
    }

    pub fn revision(&self) -> i64 {
        self.event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
    }

    pub fn key(&self) -> &[u8] {
        self.event.kv.as_ref().map_or(&[], |kv| &kv.key)
    }
}

/// A reply, before its conversion to messages.
#[derive(Clone, Debug)]
pub(super) struct Reply {
    /// −1 if the reply does not belong to a single watch.
    pub watch_id: i64,
    /// The revision in the response header.
    pub revision: i64,
    pub content: Content,
}

/// The content of a reply.
#[derive(Clone, Debug)]
pub(super) enum Content {
    Created,
    Refused(&'static str),
    Events(Vec<Arc<Change>>, EventFormat),
    Canceled,
    /// The caller may not read the keys: the watch is not created, or it ends.
    Denied(Denied, AuthError),
    Compacted(i64),
    Progress,
}

/// The watch that was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Denied {
    New,
    Existing,
}

/// The format in which a watch receives its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EventFormat {
    pub previous: bool,
    pub fragments: bool,
}

impl From<&Watch> for EventFormat {
    fn from(watch: &Watch) -> Self {
        Self { previous: watch.options.previous, fragments: watch.options.fragments }
    }
}

impl Reply {
    fn bytes(&self) -> usize {
        match &self.content {
            Content::Events(events, _) => {
                REPLY_BYTES + events.iter().map(|event| event.bytes()).sum::<usize>()
            }
            _ => REPLY_BYTES,
        }
    }
}

/// The queue is full. It reports free space later; see [`Next::ReplyAndRoom`].
#[derive(Debug)]
pub(super) struct Full;

/// The queue of replies to a stream.
pub(super) struct Queue {
    bounds: Bounds,
    inner: Mutex<Inner>,
    /// Notified when a reply was removed, or when the queue has ended.
    freed: Notify,
}

#[derive(Default)]
struct Inner {
    /// The replies with their sizes, which take long to compute for many events.
    replies: VecDeque<(Reply, usize)>,
    bytes: usize,
    /// True if a reply was rejected because the queue was full.
    is_room_wanted: bool,
    /// The final status of the stream, until it is delivered.
    end: Option<Status>,
    has_ended: bool,
    waker: Option<Waker>,
}

impl Inner {
    fn is_full(&self, bounds: Bounds) -> bool {
        self.replies.len() >= bounds.replies || self.bytes >= bounds.bytes
    }

    fn push(&mut self, reply: Reply, bytes: usize) -> Option<Waker> {
        if self.has_ended {
            return None;
        }
        self.bytes += bytes;
        self.replies.push_back((reply, bytes));
        self.waker.take()
    }
}

/// An item from the queue.
#[derive(Debug)]
pub(super) enum Next {
    Reply(Reply),
    /// A reply, after which the queue has room for replies that were rejected before.
    ReplyAndRoom(Reply),
    End(Status),
}

impl Queue {
    pub fn new(bounds: Bounds) -> Self {
        Self { bounds, inner: Mutex::default(), freed: Notify::new() }
    }

    /// Adds a reply if there is room.
    pub fn offer(&self, reply: Reply) -> Result<(), Full> {
        let bytes = reply.bytes();
        let mut inner = self.inner();
        if inner.is_full(self.bounds) {
            inner.is_room_wanted = true;
            return Err(Full);
        }
        let waker = inner.push(reply, bytes);
        drop(inner);
        waker.into_iter().for_each(Waker::wake);
        Ok(())
    }

    /// Adds a reply regardless of the limits, for responses to requests. At most two of them exceed
    /// the limit, because requests wait for [`room`](Self::room).
    pub fn push(&self, reply: Reply) {
        let bytes = reply.bytes();
        let waker = self.inner().push(reply, bytes);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Returns true if there is room. Otherwise, the queue reports later when there is.
    pub fn check_room(&self) -> bool {
        let mut inner = self.inner();
        let is_full = inner.is_full(self.bounds);
        inner.is_room_wanted |= is_full;
        !is_full
    }

    /// Waits until there is room or the queue has ended.
    pub async fn room(&self) {
        while self.is_full() {
            self.freed.notified().await;
        }
    }

    /// Returns true if the queue accepts no more replies for now.
    pub fn is_full(&self) -> bool {
        let inner = self.inner();
        inner.is_full(self.bounds) && !inner.has_ended
    }

    /// Ends the stream immediately and drops all queued replies. The client resumes its watches on
    /// another member.
    pub fn end(&self, status: Status) {
        let mut inner = self.inner();
        if inner.has_ended {
            return;
        }
        inner.has_ended = true;
        inner.end = Some(status);
        (inner.replies, inner.bytes) = (VecDeque::new(), 0);
        let waker = inner.waker.take();
        drop(inner);
        waker.into_iter().for_each(Waker::wake);
        self.freed.notify_one();
    }

    /// Returns the next item, or `None` after the end.
    pub fn poll_next(&self, context: &mut Context<'_>) -> Poll<Option<Next>> {
        let mut inner = self.inner();
        if inner.has_ended {
            return Poll::Ready(inner.end.take().map(Next::End));
        }
        let Some((reply, reply_bytes)) = inner.replies.pop_front() else {
            inner.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        inner.bytes -= reply_bytes;
        let Bounds { replies, bytes } = self.bounds;
        let is_half_empty = inner.replies.len() <= replies / 2 && inner.bytes <= bytes / 2;
        let reports_room = inner.is_room_wanted && is_half_empty;
        inner.is_room_wanted &= !reports_room;
        drop(inner);
        self.freed.notify_one();
        Poll::Ready(Some(if reports_room { Next::ReplyAndRoom(reply) } else { Next::Reply(reply) }))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    #[cfg(test)]
    pub fn weight(&self) -> (usize, usize) {
        let inner = self.inner();
        (inner.replies.len(), inner.bytes)
    }
}
