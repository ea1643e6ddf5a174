//! Linearizable reads by ReadIndex or by lease (thesis §6.4). A read waits for the leader's
//! confirmation, and then until its index is applied.
//!
//! If the node loses its leader before it has committed that index, the read is retried, or refused
//! at its deadline. Otherwise it would wait forever on a node that is removed or partitioned.

use kontiki_core::{Event, Index, Instant, Refusal, Requests};

use super::pending::{PendingRequest, Request};
use super::{Call, Driver, Kind, ReadKind, RequestResult, Work, refuse_all};

/// A read that the leader has confirmed.
#[derive(Debug)]
pub(super) struct Confirmed<W> {
    index: Index,
    /// The end of the lease under which it was confirmed.
    until: Option<Instant>,
    /// The deadline of its retries.
    retry_until: Instant,
    pub(super) reader: W,
}

impl<W> Driver<W> {
    /// Requests linearizable reads. Leaves `readers` empty.
    #[doc(alias("ReadIndex", "linearizable read"))]
    pub fn read(&mut self, now: Instant, kind: ReadKind, readers: &mut Vec<W>, work: &mut Work<W>) {
        if readers.is_empty() {
            return;
        }
        let until = now + self.retry_timeout;
        if self.is_full() {
            return refuse_all(readers.drain(..), Refusal::Overloaded, work);
        }
        if let Some(reason) = self.read_refusal() {
            for waiter in readers.drain(..) {
                let request = Request::Read(kind);
                self.pending.add(PendingRequest { request, reason, until, waiter });
            }
            return;
        }
        let call = |waiter| Call { kind: Kind::Read(kind), until, waiter };
        self.submit_reads(now, kind, readers.drain(..).map(call), work);
    }

    /// Returns the highest index for which a read waits that the leader has confirmed.
    pub fn confirmed_read_index(&self) -> Option<Index> {
        self.confirmed.back().map(|read| read.index)
    }

    pub(super) fn submit_reads(
        &mut self,
        now: Instant,
        kind: ReadKind,
        calls: impl IntoIterator<Item = Call<W>>,
        work: &mut Work<W>,
    ) {
        let requests = self.waiters.add(calls);
        if requests.count > 0 {
            self.step(now, Event::Read { requests, lease: kind == ReadKind::Leased }, work);
        }
    }

    pub(super) fn on_applied(&mut self, index: Index, work: &mut Work<W>) -> Event {
        while let Some(ready) = self.confirmed.pop_front_if(|it| it.index <= index) {
            let result = RequestResult::Readable { index, until: ready.until };
            work.ended.push((ready.reader, result));
        }
        Event::Applied(index)
    }

    pub(super) fn on_ready(
        &mut self,
        requests: Requests,
        index: Index,
        until: Option<Instant>,
        work: &mut Work<W>,
    ) {
        let applied = self.raft.applied_index();
        let confirmed = &mut self.confirmed;
        self.waiters.take(requests, |_, Call { waiter: reader, until: retry_until, .. }| {
            if index <= applied {
                work.ended.push((reader, RequestResult::Readable { index: applied, until }));
            } else {
                let at = confirmed.partition_point(|other| other.index <= index);
                confirmed.insert(at, Confirmed { index, until, retry_until, reader });
            }
        });
    }

    /// Queues the confirmed reads for a retry whose index has not reached this node, after the loss
    /// of its leader. They would otherwise never end on a node that is removed or partitioned.
    pub(super) fn keep_unreached_reads(&mut self) {
        let reached = self.confirmed.partition_point(|it| it.index <= self.raft.commit_index());
        for Confirmed { retry_until: until, reader: waiter, .. } in self.confirmed.drain(reached..)
        {
            let request = Request::Read(ReadKind::Confirmed);
            let reason = Refusal::NotLeader { leader: None };
            self.pending.add(PendingRequest { request, reason, until, waiter });
        }
    }
}
