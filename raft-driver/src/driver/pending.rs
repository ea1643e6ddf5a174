//! The retry queue, with exponential backoff, for requests that wait for a leader.
//!
//! A request waits here while no leader is known, while the leader transfers its leadership, and
//! after a refusal that the next leader may not repeat. It is retried as soon as a leader can take
//! it, and refused at its deadline. Only requests that were certainly not executed are kept.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{AdminRequest, Entries, Instant, Payload, Refusal, RequestId, Requests};

/// The backoff after a first refusal. Each refusal soon after a backoff doubles the next one.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(80);

/// The requests that wait for a leader, and the pause between retries.
#[derive(Debug)]
pub(super) struct PendingRequests<W> {
    requests: Vec<PendingRequest<W>>,
    /// The earliest deadline among them.
    expires_at: Option<Instant>,
    pause: Duration,
    /// The end of the pause.
    retry_at: Instant,
}

/// A request that waits for a leader.
#[derive(Debug)]
pub(super) struct PendingRequest<W> {
    pub(super) request: Request,
    /// The answer to the caller if the request expires.
    pub(super) reason: Refusal,
    /// The deadline.
    pub(super) until: Instant,
    pub(super) waiter: W,
}

#[derive(Debug)]
pub(super) enum Request {
    Propose(Bytes),
    Read(ReadKind),
    Admin(Box<AdminRequest>, AllowedLeader),
}

/// The leader that may execute a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AllowedLeader {
    Any,
    /// This node while it is the leader.
    ThisNode,
}

/// The confirmation that a read needs (thesis §6.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadKind {
    /// A quorum must confirm the leadership.
    #[doc(alias("ReadIndex", "linearizable read"))]
    Confirmed,
    /// A lease suffices.
    #[doc(alias("lease read", "LeaseRead"))]
    Leased,
}

impl<W> PendingRequests<W> {
    pub(super) fn new() -> Self {
        Self { requests: Vec::new(), expires_at: None, pause: PAUSE_MIN, retry_at: Instant(0) }
    }

    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn add(&mut self, request: PendingRequest<W>) {
        self.expires_at = Some(self.expires_at.map_or(request.until, |at| at.min(request.until)));
        self.requests.push(request);
    }

    /// Removes all requests.
    pub(super) fn take(&mut self) -> Vec<PendingRequest<W>> {
        self.expires_at = None;
        std::mem::take(&mut self.requests)
    }

    /// Removes the requests whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<PendingRequest<W>> {
        if self.expires_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let expired = self.requests.extract_if(.., |request| request.until <= now).collect();
        self.expires_at = self.requests.iter().map(|request| request.until).min();
        expired
    }

    /// Begins a pause before the next retry, unless there is one already.
    pub(super) fn pause(&mut self, now: Instant) {
        if now < self.retry_at {
            return;
        }
        let follows_closely = self.retry_at > Instant(0) && now.since(self.retry_at) < PAUSE_MAX;
        self.pause = if follows_closely { (self.pause * 2).min(PAUSE_MAX) } else { PAUSE_MIN };
        self.retry_at = now + self.pause;
    }

    /// Ends the pause, because another leader is known.
    pub(super) fn resume(&mut self) {
        self.retry_at = Instant(0);
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        !self.requests.is_empty() && self.retry_at <= now
    }

    /// Returns the time of the next retry or expiry.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        let expires_at = self.expires_at?;
        Some(if now < self.retry_at { expires_at.min(self.retry_at) } else { expires_at })
    }
}

/// The commands of open proposals, kept for retries.
///
/// Invariant: batches are in ascending order of requests, and the first one has an open request.
#[derive(Debug, Default)]
pub(super) struct Commands(VecDeque<Batch>);

#[derive(Debug)]
struct Batch {
    requests: Requests,
    /// The number of requests that have not ended.
    open: u64,
    entries: Entries,
}

impl Commands {
    /// Keeps the commands of new requests.
    pub(super) fn add(&mut self, requests: Requests, entries: Entries) {
        self.0.push_back(Batch { requests, open: requests.count, entries });
    }

    pub(super) fn shrink(&mut self) {
        self.0.shrink_to_fit();
    }

    /// Adds the entries of the newest requests, unless they have ended.
    pub(super) fn fill(&mut self, requests: Requests, entries: Entries) {
        if let Some(newest) = self.0.back_mut().filter(|it| it.requests == requests && it.open > 0)
        {
            newest.entries = entries;
        }
    }

    pub(super) fn get(&self, request: RequestId) -> Option<Bytes> {
        let batch = self.0.get(self.position(request))?;
        let offset = request.0.checked_sub(batch.requests.first.0)?;
        match &batch.entries.get(usize::try_from(offset).ok()?)?.payload {
            Payload::Command(bytes) => Some(bytes.clone()),
            Payload::Empty | Payload::Membership(_) => None,
        }
    }

    /// Removes requests that have ended. Each must be reported exactly once.
    pub(super) fn end(&mut self, ended: Requests) {
        let first = self.position(ended.first);
        for batch in self.0.range_mut(first..) {
            let from = batch.requests.first.max(ended.first);
            let until = batch.requests.end().min(ended.end());
            if until <= from {
                break;
            }
            batch.open = batch.open.saturating_sub(until.0 - from.0);
            if batch.open == 0 {
                batch.entries = Entries::EMPTY;
            }
        }
        while self.0.pop_front_if(|batch| batch.open == 0).is_some() {}
    }

    /// Returns the position of the first batch that ends after `request`.
    fn position(&self, request: RequestId) -> usize {
        match self.0.front() {
            Some(oldest) if request < oldest.requests.end() => 0,
            _ => self.0.partition_point(|batch| batch.requests.end() <= request),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(2);

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    fn request(waiter: u32, until: Instant) -> PendingRequest<u32> {
        let reason = Refusal::NotLeader { leader: None };
        PendingRequest { request: Request::Read(ReadKind::Confirmed), reason, until, waiter }
    }

    fn waiters(requests: Vec<PendingRequest<u32>>) -> Vec<u32> {
        requests.into_iter().map(|request| request.waiter).collect()
    }

    #[test]
    fn each_request_expires_at_its_own_deadline() {
        let mut pending = PendingRequests::new();
        assert_eq!(pending.deadline(at(0)), None);
        for (waiter, until) in [(1, 5), (2, 3), (3, 4)] {
            pending.add(request(waiter, at(until)));
        }
        assert_eq!(pending.deadline(at(0)), Some(at(3)));
        assert_eq!(waiters(pending.expire(at(2))), [0; 0]);
        assert_eq!(waiters(pending.expire(at(4))), [2, 3]);
        assert_eq!(pending.deadline(at(4)), Some(at(5)));
        assert_eq!(waiters(pending.take()), [1]);
        assert_eq!(pending.deadline(at(4)), None);
    }

    #[test]
    fn pauses_that_follow_one_another_grow_up_to_a_limit() {
        let mut pending = PendingRequests::new();
        pending.add(request(1, at(0) + PATIENCE));
        let (mut now, mut pauses) = (at(1), Vec::new());
        for _ in 0..6 {
            pending.pause(now);
            pending.pause(now); // The second refusal of the same batch.
            let due = pending.deadline(now).expect("a request waits");
            assert!(!pending.is_due(now) && pending.is_due(due));
            pauses.push(due.since(now).as_millis());
            now = due;
        }
        assert_eq!(pauses, [5, 10, 20, 40, 80, 80]);
        pending.resume();
        assert!(pending.is_due(now));
        pending.pause(now);
        assert_eq!(pending.deadline(now), Some(now + PAUSE_MIN), "the pauses start again");
    }

    fn entries(texts: &[&'static str]) -> Entries {
        Entries::proposal(texts.iter().map(|text| Bytes::from_static(text.as_bytes())))
    }

    fn requests(first: u64, count: u64) -> Requests {
        Requests { first: RequestId(first), count }
    }

    #[test]
    fn a_command_is_kept_until_its_request_has_ended() {
        let mut commands = Commands::default();
        commands.add(requests(1, 2), entries(&["a", "b"]));
        commands.add(requests(5, 1), entries(&["e"]));
        commands.add(requests(6, 2), entries(&["f", "g"]));
        let found = |commands: &Commands| {
            let texts = [1, 2, 3, 5, 6, 7, 8].map(|id| commands.get(RequestId(id)));
            let texts = texts.into_iter().flatten().flatten();
            String::from_utf8(texts.collect()).expect("text")
        };
        assert_eq!(found(&commands), "abefg");
        commands.end(requests(3, 2)); // Reads or membership changes have no commands.
        commands.end(requests(5, 2));
        assert_eq!(found(&commands), "abfg", "f is kept with g");
        commands.end(requests(7, 1));
        assert_eq!(found(&commands), "ab", "although an earlier batch is open");
        commands.end(requests(1, 1));
        commands.end(requests(2, 1));
        assert!(commands.0.is_empty());
    }
}
