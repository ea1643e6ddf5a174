//! Measures logs on disk: batches of entries, each made durable by one sync.
//!
//! Each batch contains a new commit index, as a Raft core would write it. Batches are built outside
//! the measurement. Payloads are random, so compression gives no log an advantage.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kontiki_core::{Entry, HardState, Index, LogStore, NodeId, Payload, Term, Ticket, Write};

use crate::{Allocations, Round};

/// The size of an entry's payload in bytes.
pub const PAYLOAD_BYTES: usize = 256;

/// The measured batch sizes in entries.
pub const BATCHES: [usize; 3] = [1, 16, 256];

/// Returns incompressible bytes, the same ones in every run.
pub fn noise(bytes: usize) -> Bytes {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let byte = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    (0..bytes).map(byte).collect()
}

/// Writes batches to a log store.
#[derive(Debug)]
pub struct Journal<S> {
    store: S,
    batch: usize,
    payload: Bytes,
    last: Index,
    ticket: Ticket,
}

impl<S: LogStore> Journal<S> {
    /// Creates a journal that writes `batch` entries at a time to an empty `store`.
    pub fn new(store: S, batch: usize) -> Self {
        let payload = noise(PAYLOAD_BYTES);
        Self { store, batch, payload, last: Index::ZERO, ticket: Ticket::ZERO }
    }

    /// Writes `batches` batches. The unit of the returned round is one batch.
    pub fn round(&mut self, batches: u64) -> Round {
        let (mut elapsed, mut allocations) = (Duration::ZERO, Allocations::default());
        for _ in 0..batches {
            let write = self.write();
            let (start, before) = (Instant::now(), Allocations::now());
            self.store.persist(&[write]).expect("the disk failed");
            elapsed += start.elapsed();
            allocations = allocations + (Allocations::now() - before);
        }
        Round { units: batches, elapsed, allocations, copied_bytes: 0 }
    }

    fn write(&mut self) -> Write {
        let (term, commit) = (Term(1), self.last);
        let first = self.last.next();
        self.last = Index(self.last.0 + self.batch as u64);
        self.ticket = self.ticket.next();
        let entry = |index| {
            let payload = Payload::Command(self.payload.clone());
            Entry { index: Index(index), term, payload }
        };
        Write {
            ticket: self.ticket,
            truncate: None,
            entries: (first.0..self.last.0 + 1).map(entry).collect(),
            hard_state: Some(HardState { term, vote: NodeId::new(1), commit }),
            snapshot: None,
            knowledge: None,
        }
    }
}
