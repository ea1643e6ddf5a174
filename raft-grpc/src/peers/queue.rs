//! The bounded send queue for one peer and one *lane* (the connection for urgent messages, or the
//! one for entries), which batches messages and drops them when it is full. The queue lives as long
//! as the peer; each connection takes messages from it through its own [`Outgoing`] stream.
//!
//! ```text
//!            begin            open              close
//!   Closed ─────────► Opening ─────────► Open ─────────► Closed
//! ```
//!
//! Without an open connection, the queue keeps only recent messages. A vote request to a peer
//! that has just started is therefore not lost, and the peer is not flooded with outdated messages.
//! The loss of an open connection drops all queued messages. If any messages were dropped or may be
//! lost, large appends are dropped too: they would occupy the link, and the peer would then reject
//! them. A [handover](Queue::hand_over) leads from Open to Opening, and keeps all messages.
//!
//! The messages of a host wait [apart](groups) from those of the *root* group, whose members are
//! the hosts, and are sent when the root group has none.

mod groups;
mod limits;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use kontiki_core::{Envelope, HostMessage, Message};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tokio_stream::Stream;

pub(crate) use self::groups::HostQueue;
pub(crate) use self::limits::Limits;
use self::limits::{Counts, Waiting};
use crate::protocol::split::{self, size_bytes};
use crate::protocol::{encode, hosts, proto};

/// The size of a message that fits into one packet.
const SMALL_BYTES: usize = 1400;

/// A bounded queue of messages.
#[derive(Debug)]
pub(crate) struct Queue {
    limits: Limits,
    state: Mutex<State>,
}

/// Invariants: `counts.queued_*` describe `waiting`. `waker` belongs to the stream of `session`.
#[derive(Debug, Default)]
pub(crate) struct State {
    waiting: VecDeque<Waiting<Envelope>>,
    counts: Counts,
    for_host: HostQueue,
    /// The number of the current connection. Streams of earlier connections end.
    session: u64,
    open: bool,
    was_open: bool,
    /// True if the current connection continues exactly where the previous one has ended.
    is_handover: bool,
    /// The last connection on which the peer has said that it is a host.
    host_session: Option<u64>,
    /// The last time at which stale messages were dropped.
    swept_at: Option<Instant>,
    /// The peer's last probe, until the stream of `session` replies to it.
    probe: Option<u64>,
    waker: Option<Waker>,
}

impl Queue {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, state: Mutex::default() }
    }

    /// Locks the queue to push several messages.
    pub(crate) fn pusher(&self) -> Pusher<'_> {
        let mut state = self.lock();
        let now = Instant::now();
        let stale_after = self.limits.stale_after;
        // A sweep visits every group that has messages, so it does not run for each push.
        if !state.open
            && !state.is_handover
            && state.swept_at.is_none_or(|at| now.duration_since(at) > stale_after)
        {
            state.drop_stale(now, stale_after);
        }
        Pusher { limits: &self.limits, state, now }
    }

    /// Begins a connection. Its stream yields nothing before [`open`](Self::open).
    pub(crate) fn begin(self: &Arc<Self>) -> Outgoing {
        let mut state = self.lock();
        state.session += 1;
        (state.open, state.probe) = (false, None);
        state.is_handover = false;
        Outgoing { queue: Arc::clone(self), session: state.session, taken: Vec::new() }
    }

    /// Ends the open stream, and begins a connection that continues with the next message.
    pub(crate) fn hand_over(self: &Arc<Self>) -> Outgoing {
        let mut state = self.lock();
        state.session += 1;
        state.is_handover = std::mem::take(&mut state.open);
        let session = state.session;
        wake(state);
        Outgoing { queue: Arc::clone(self), session, taken: Vec::new() }
    }

    /// Records that the handshake of the connection `session` has found a host. Other connections
    /// drop the messages for a host, because the peer may have been downgraded in between.
    pub(crate) fn on_host_reached(&self, session: u64) {
        let mut state = self.lock();
        state.host_session = state.host_session.max(Some(session));
    }

    /// Lets the stream send messages, after the handshake.
    pub(crate) fn open(&self) {
        let mut state = self.lock();
        if !state.is_handover {
            state.drop_stale(Instant::now(), self.limits.stale_after);
            if state.was_open || (state.counts + state.for_host.counts()).dropped_messages > 0 {
                state.drop_large_appends();
            }
        }
        state.open = true;
        state.was_open = true;
        wake(state);
    }

    /// Ends the stream after the connection was lost or could not be established. Drops the
    /// messages that wait for an open connection, because earlier messages of the same sequence may
    /// be lost.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.session += 1;
        state.is_handover = false;
        if std::mem::take(&mut state.open) {
            state.counts.drop_queued();
            state.waiting.clear();
            state.for_host.drop_all();
        }
        wake(state);
    }

    /// Makes the stream reply to a probe of the peer.
    pub(crate) fn reply_to(&self, probe: u64) {
        let mut state = self.lock();
        state.probe = Some(probe);
        wake(state);
    }

    pub(crate) fn counts(&self) -> Counts {
        let state = self.lock();
        state.counts + state.for_host.counts()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The state is consistent whenever code that may panic runs.
        self.state.lock()
    }
}

/// Wakes the stream after unlocking the queue, so that the stream does not block on the lock.
fn wake(mut state: MutexGuard<'_, State>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// A locked queue.
pub(crate) struct Pusher<'a> {
    limits: &'a Limits,
    state: MutexGuard<'a, State>,
    now: Instant,
}

impl Pusher<'_> {
    /// Queues `envelope`, or drops it if the queue is full. A message larger than the byte limit is
    /// accepted if the queue is empty; otherwise it could never be sent.
    pub(crate) fn push(&mut self, envelope: Envelope) {
        let size = size_bytes(&envelope);
        let State { waiting, counts, .. } = &mut *self.state;
        let fits = counts.queued_bytes.saturating_add(size) <= self.limits.bytes_max;
        if waiting.len() >= self.limits.messages_max || !(fits || waiting.is_empty()) {
            counts.dropped_messages += 1;
            return;
        }
        counts.queued_messages += 1;
        counts.queued_bytes += size;
        waiting.push_back(Waiting { message: envelope, bytes: size, since: self.now });
    }

    /// Queues a message for a host, or drops it if it exceeds a limit.
    pub(crate) fn push_for_host(&mut self, message: HostMessage) {
        self.state.for_host.push(message, self.now, self.limits);
    }

    /// Unlocks the queue. Returns the waker of the stream if it has to be woken.
    pub(crate) fn into_waker(mut self) -> Option<Waker> {
        if self.state.open { self.state.waker.take() } else { None }
    }
}

impl State {
    fn drop_stale(&mut self, now: Instant, stale_after: Duration) {
        self.counts.drop_if(&mut self.waiting, |it| now - it.since > stale_after);
        self.for_host.drop_if(|it| now - it.since > stale_after);
        self.swept_at = Some(now);
    }

    fn drop_large_appends(&mut self) {
        let is_large = |it: &Envelope| {
            matches!(it.message, Message::Append(_)) && size_bytes(it) > SMALL_BYTES
        };
        self.counts.drop_if(&mut self.waiting, |it| is_large(&it.message));
        self.for_host.drop_if(
            |it| matches!(&it.message, HostMessage::Raft { envelope, .. } if is_large(envelope)),
        );
    }

    /// Moves messages for one gRPC message to `taken`.
    fn take(&mut self, limits: &Limits, taken: &mut Vec<Envelope>) {
        let mut bytes = 0;
        while let Some(front) = self.waiting.front() {
            if !taken.is_empty() && bytes + front.bytes > limits.batch_bytes_max {
                return;
            }
            // A message larger than a batch is split. A single large entry is sent alone.
            let Some((part, size)) = self.take_front(limits.batch_bytes_max) else { return };
            if self.counts.try_count_sent(size, limits) {
                bytes += size;
                taken.push(part);
            }
        }
    }

    /// Takes a host's messages for one gRPC message. Drops all if the peer is not a host.
    fn take_for_host(&mut self, limits: &Limits) -> Vec<HostMessage> {
        if self.for_host.is_empty() {
            return Vec::new();
        }
        if self.host_session != Some(self.session) {
            self.for_host.drop_all();
        }
        self.for_host.take(limits)
    }

    /// Takes the first message, or the part of it that fits into `bytes_max`.
    fn take_front(&mut self, bytes_max: usize) -> Option<(Envelope, usize)> {
        let Waiting { message: envelope, bytes: size, .. } = self.waiting.front_mut()?;
        if *size > bytes_max
            && let Some(part) = split::front(envelope, bytes_max)
        {
            let rest = size_bytes(envelope);
            self.counts.queued_bytes -= *size - rest;
            *size = rest;
            let part_size = size_bytes(&part);
            return Some((part, part_size));
        }
        let Waiting { message: envelope, bytes: size, .. } = self.waiting.pop_front()?;
        self.counts.queued_messages -= 1;
        self.counts.queued_bytes -= size;
        Some((envelope, size))
    }
}

/// The queued messages as a stream for one connection, in gRPC messages of bounded size.
///
/// HTTP/2 polls this stream directly, so a message passes through no additional task. Messages
/// queued while the connection is busy are combined into one gRPC message.
#[derive(Debug)]
pub(crate) struct Outgoing {
    queue: Arc<Queue>,
    session: u64,
    taken: Vec<Envelope>,
}

impl Outgoing {
    /// Returns the number of the connection.
    pub(crate) fn session(&self) -> u64 {
        self.session
    }
}

impl Stream for Outgoing {
    type Item = proto::Batch;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let mut state = this.queue.lock();
        if state.session != this.session {
            return Poll::Ready(None);
        }
        let mut probe = None;
        let mut for_host = Vec::new();
        if state.open {
            state.take(&this.queue.limits, &mut this.taken);
            if this.taken.is_empty() {
                for_host = state.take_for_host(&this.queue.limits);
            }
            probe = state.probe.take();
        }
        if this.taken.is_empty() && for_host.is_empty() && probe.is_none() {
            match &mut state.waker {
                Some(waker) => waker.clone_from(context.waker()),
                none => *none = Some(context.waker().clone()),
            }
            return Poll::Pending;
        }
        drop(state);
        let batch = match for_host.is_empty() {
            true => encode::batch(this.taken.drain(..)),
            false => hosts::encode(for_host),
        };
        Poll::Ready(Some(proto::Batch { probe_reply: probe.unwrap_or(0), ..batch }))
    }
}

#[cfg(test)]
mod tests {
    use kontiki_core::{GroupId, Lane, LogPosition, Message, NodeId, Term};

    use super::*;
    use crate::config::Config;

    fn pre_vote(term: u64) -> Envelope {
        let id = |id| NodeId::new(id).expect("not zero");
        let message = Message::PreVote { last: LogPosition::ZERO };
        Envelope { from: id(1), to: id(2), term: Term(term), message }
    }

    fn of(group: u64, term: u64) -> HostMessage {
        HostMessage::Raft { group: GroupId(group), fingerprint: 0, envelope: pre_vote(term) }
    }

    /// A node that has failed to reach a peer must not lose its request of a moment ago, which it
    /// repeats only after an election timeout.
    #[test]
    fn stale_messages_do_not_take_recent_ones_with_them() {
        let limits = Limits::new(&Config::default(), Lane::Control);
        let queue = Queue::new(limits);
        let mut pusher = queue.pusher();
        pusher.push(pre_vote(1));
        pusher.push_for_host(of(7, 1));
        pusher.push_for_host(of(8, 1));
        pusher.now += limits.stale_after;
        pusher.push(pre_vote(2));
        pusher.push_for_host(of(8, 2));

        let Pusher { mut state, now, .. } = pusher;
        state.drop_stale(now + limits.stale_after / 2, limits.stale_after);
        let mut taken = Vec::new();
        state.take(&limits, &mut taken);
        assert_eq!(taken, [pre_vote(2)]);
        assert_eq!(state.for_host.take(&limits), [of(8, 2)]);
        let counts = state.counts + state.for_host.counts();
        assert_eq!((counts.dropped_messages, counts.queued_bytes), (3, 0));
    }
}
