//! Linearizable reads that write nothing to the log: ReadIndex (Raft §8, thesis §6.4).
//!
//! The leader notes its commit index and starts a round of heartbeats. Once a quorum has answered,
//! the leader is known to have been the leader when the round began. The noted commit index then
//! covers every write that was acknowledged before the read arrived, and the read may be served as
//! soon as that index is applied.
//!
//! A round serves only the reads that arrived before it began. One round is in flight at a time.
//!
//! A follower asks the leader for the read index, likewise with one request in flight. It repeats
//! the request until the leader replies, and refuses the reads after a timeout.

use alloc::vec::Vec;
use core::time::Duration;

use crate::untracked::Untracked;
use crate::{Effect, Index, Instant, NodeId, Refusal, Requests, Round};

/// The maximum number of waiting readers. Consecutive requests count as one reader.
const WAITING_MAX: usize = 4096;

/// The origin of a read: requests of this node, or a follower that forwards its own reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Reader {
    Local(Requests),
    Remote { peer: NodeId, read_id: Round },
}

/// The reads that wait for a leader. Invariant: a read is never served by a round that began before
/// the read arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LeaderReads {
    /// The newest round.
    pub(crate) newest_round: Round,
    /// The reads for the next round.
    waiting: Vec<Reader>,
    /// The reads of the round in flight.
    confirming: Vec<Reader>,
    /// The commit index when the newest round began.
    read_index: Index,
}

impl LeaderReads {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.confirming.is_empty()
    }

    /// Adds a read. Duplicates of a follower's request are ignored: one reply serves all of them.
    pub(crate) fn add(&mut self, reader: Reader) -> Result<(), Refusal> {
        if let (Reader::Local(more), Some(Reader::Local(last))) = (reader, self.waiting.last_mut())
            && last.end() == more.first
        {
            last.count += more.count;
            return Ok(());
        }
        let is_in = |readers: &[Reader]| readers.contains(&reader);
        if matches!(reader, Reader::Remote { .. })
            && (is_in(&self.waiting) || is_in(&self.confirming))
        {
            return Ok(());
        }
        if self.waiting.len() >= WAITING_MAX {
            return Err(Refusal::Overloaded);
        }
        self.waiting.push(reader);
        Ok(())
    }

    /// Begins a round for all waiting reads, unless another round is in flight.
    pub(crate) fn begin_round(&mut self, commit: Index) -> Option<Round> {
        if !self.confirming.is_empty() || self.waiting.is_empty() {
            return None;
        }
        core::mem::swap(&mut self.waiting, &mut self.confirming);
        (self.newest_round, self.read_index) = (self.newest_round.next(), commit);
        Some(self.newest_round)
    }

    /// Handles the answers of a quorum to `round`. Returns the reads that it serves, and their read
    /// index.
    pub(crate) fn confirm_round(
        &mut self,
        round: Round,
    ) -> Option<(alloc::vec::Drain<'_, Reader>, Index)> {
        if round < self.newest_round || self.confirming.is_empty() {
            return None;
        }
        Some((self.confirming.drain(..), self.read_index))
    }

    /// Refuses all local reads when the leader steps down.
    pub(crate) fn refuse_all(&mut self, reason: Refusal, effects: &mut Vec<Effect>) {
        for reader in self.confirming.drain(..).chain(self.waiting.drain(..)) {
            if let Reader::Local(requests) = reader {
                effects.push(Effect::Refuse { requests, reason });
            }
        }
    }
}

/// The reads that a follower forwards to the leader. One request is in flight at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FollowerReads {
    /// The reads for the next request.
    waiting: Vec<Requests>,
    /// The reads of the request in flight.
    in_flight: Vec<Requests>,
    request: Option<ReadRequest>,
}

/// The request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ReadRequest {
    number: Round,
    sent_at: Untracked<Instant>,
    expires_at: Untracked<Instant>,
}

impl FollowerReads {
    /// Adds reads.
    pub(crate) fn add(&mut self, requests: Requests) -> Result<(), Refusal> {
        if let Some(last) = self.waiting.last_mut()
            && last.end() == requests.first
        {
            last.count += requests.count;
            return Ok(());
        }
        if self.waiting.len() >= WAITING_MAX {
            return Err(Refusal::Overloaded);
        }
        self.waiting.push(requests);
        Ok(())
    }

    /// Starts a request with the unused number `fresh` for all waiting reads, unless another one is
    /// in flight. Returns whether the request must be sent.
    pub(crate) fn start_request(
        &mut self,
        fresh: Round,
        now: Instant,
        expires_at: Instant,
    ) -> bool {
        if self.request.is_some() || self.waiting.is_empty() {
            return false;
        }
        core::mem::swap(&mut self.waiting, &mut self.in_flight);
        let (sent_at, expires_at) = (Untracked(now), Untracked(expires_at));
        self.request = Some(ReadRequest { number: fresh, sent_at, expires_at });
        true
    }

    /// Returns the request in flight if it should be sent again, because it or its reply may be
    /// lost. Waits for `timeout` first, because the leader's next heartbeat is usually part of the
    /// round that the request started.
    pub(crate) fn retry(&mut self, now: Instant, timeout: Duration) -> Option<Round> {
        let is_due = |request: &&mut ReadRequest| now.since(request.sent_at.0) >= timeout;
        let request = self.request.as_mut().filter(is_due)?;
        request.sent_at = Untracked(now);
        Some(request.number)
    }

    /// Returns when the request in flight times out.
    pub(crate) fn expires_at(&self) -> Option<Instant> {
        self.request.map(|request| request.expires_at.0)
    }

    /// Refuses the reads of the request in flight. Other reads keep waiting.
    pub(crate) fn expire(&mut self, reason: Refusal, effects: &mut Vec<Effect>) {
        self.request = None;
        let reads = self.in_flight.drain(..);
        effects.extend(reads.map(|requests| Effect::Refuse { requests, reason }));
    }

    /// Handles the leader's reply. Replies to older requests are ignored.
    pub(crate) fn on_reply(&mut self, read_id: Round, index: Index, effects: &mut Vec<Effect>) {
        if self.request.is_some_and(|request| request.number == read_id) {
            self.request = None;
            let ready = |requests| Effect::ReadReady { requests, index, until: None };
            effects.extend(self.in_flight.drain(..).map(ready));
        }
    }

    /// Refuses all reads when the leader is lost.
    pub(crate) fn refuse_all(&mut self, reason: Refusal, effects: &mut Vec<Effect>) {
        self.request = None;
        let reads = self.in_flight.drain(..).chain(self.waiting.drain(..));
        effects.extend(reads.map(|requests| Effect::Refuse { requests, reason }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RequestId;

    fn local(id: u64) -> Reader {
        Reader::Local(Requests::one(RequestId(id)))
    }

    fn remote(read_id: u64) -> Reader {
        let peer = NodeId::new(2).expect("not zero");
        Reader::Remote { peer, read_id: Round(read_id) }
    }

    fn confirmed(reads: &mut LeaderReads, round: u64) -> Vec<Reader> {
        reads.confirm_round(Round(round)).map(|(readers, _)| readers.collect()).unwrap_or_default()
    }

    #[test]
    fn a_round_serves_only_reads_that_arrived_before_it() {
        let mut reads = LeaderReads::default();
        reads.add(local(1)).expect("not full");
        assert_eq!(reads.begin_round(Index(7)), Some(Round(1)));
        reads.add(local(2)).expect("not full");
        assert_eq!(reads.begin_round(Index(8)), None, "one round at a time");
        assert_eq!(confirmed(&mut reads, 0), []);
        assert_eq!(confirmed(&mut reads, 1), [local(1)]);
        assert_eq!(confirmed(&mut reads, 1), [], "served only once");
        assert_eq!(reads.begin_round(Index(8)), Some(Round(2)));
        assert_eq!(confirmed(&mut reads, 1), [], "an older round serves only older reads");
        assert_eq!(confirmed(&mut reads, 2), [local(2)]);
    }

    #[test]
    fn duplicate_requests_of_a_follower_are_ignored() {
        let mut reads = LeaderReads::default();
        reads.add(remote(5)).expect("not full");
        reads.add(remote(5)).expect("already waiting");
        reads.begin_round(Index(1));
        reads.add(remote(5)).expect("already in a round");
        assert_eq!(reads.begin_round(Index(1)), None);
        assert_eq!(confirmed(&mut reads, 1), [remote(5)]);
        assert_eq!(reads.begin_round(Index(1)), None, "no reads are waiting");
    }

    #[test]
    fn consecutive_requests_count_as_one_and_others_are_limited() {
        let (mut leader, mut follower) = (LeaderReads::default(), FollowerReads::default());
        for id in 0..2 * WAITING_MAX as u64 {
            assert_eq!(leader.add(local(id)), Ok(()));
        }
        for id in 0..WAITING_MAX as u64 {
            assert_eq!(follower.add(Requests::one(RequestId(2 * id))), Ok(()));
        }
        for id in 1..WAITING_MAX as u64 {
            assert_eq!(leader.add(remote(id)), Ok(()));
        }
        assert_eq!(leader.add(remote(0)), Err(Refusal::Overloaded));
        assert_eq!(follower.add(Requests::one(RequestId(1))), Err(Refusal::Overloaded));
    }

    #[test]
    fn only_the_reply_to_the_request_in_flight_counts() {
        let (mut reads, mut effects) = (FollowerReads::default(), Vec::new());
        let read = Requests::one(RequestId(1));
        reads.add(read).expect("not full");
        assert!(reads.start_request(Round(10), Instant(0), Instant(9)));
        reads.on_reply(Round(9), Index(3), &mut effects);
        assert_eq!(effects, []);
        assert_eq!(reads.retry(Instant(0), Duration::from_nanos(1)), None);
        assert_eq!(reads.retry(Instant(1), Duration::from_nanos(1)), Some(Round(10)));
        reads.on_reply(Round(10), Index(3), &mut effects);
        reads.on_reply(Round(10), Index(3), &mut effects);
        assert_eq!(effects, [Effect::ReadReady { requests: read, index: Index(3), until: None }]);
        assert_eq!(reads.expires_at(), None);
    }

    #[test]
    fn consecutive_requests_are_answered_together() {
        let (mut reads, mut effects) = (FollowerReads::default(), Vec::new());
        for (first, count) in [(1, 2), (3, 3), (7, 1)] {
            let requests = Requests { first: RequestId(first), count };
            reads.add(requests).expect("not full");
        }
        assert!(reads.start_request(Round(1), Instant(0), Instant(9)));
        reads.on_reply(Round(1), Index(4), &mut effects);
        let ready = |first, count| Effect::ReadReady {
            requests: Requests { first: RequestId(first), count },
            index: Index(4),
            until: None,
        };
        assert_eq!(effects, [ready(1, 5), ready(7, 1)]);
    }
}
