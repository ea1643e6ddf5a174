//! The sender of a snapshot.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{LogPosition, NodeId, SnapshotOffer, SnapshotSource, Term};

use super::Receipt;

/// The number of losses in a row after which the offer is still repeated.
const LOSSES_MAX: u32 = 8;
/// The number of failures of the receiver after which the offer is still repeated.
const FAILURES_MAX: u32 = 3;

/// A transfer to one peer.
#[derive(Clone)]
pub struct Sender {
    offer: Arc<SnapshotOffer>,
    source: Arc<dyn SnapshotSource>,
    losses: u32,
    failures: u32,
}

/// The next step of a sender. The first one is the offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send the offer.
    Offer,
    /// Send the offer after a pause.
    Wait,
    /// Send the chunks from this offset on.
    Continue(u64),
    /// The transfer has ended. Contains the last entry of the snapshot if the peer has it.
    End(Option<LogPosition>),
}

impl Sender {
    /// Begins a transfer. Its random number tells it from all others.
    pub fn new(from: NodeId, term: Term, transfer: u64, source: Arc<dyn SnapshotSource>) -> Self {
        let offer = SnapshotOffer {
            from,
            term,
            transfer,
            snapshot: source.snapshot().clone(),
            len_bytes: source.len_bytes(),
            check: source.check(),
        };
        Self { offer: Arc::new(offer), source, losses: 0, failures: 0 }
    }

    /// Returns the offer.
    pub fn offer(&self) -> &Arc<SnapshotOffer> {
        &self.offer
    }

    /// Handles an answer of the receiver.
    pub fn on_receipt(&mut self, receipt: Receipt) -> Step {
        self.losses = 0;
        match receipt {
            Receipt::Received(offset) => Step::Continue(offset.min(self.offer.len_bytes)),
            Receipt::Delivered => Step::End(Some(self.offer.snapshot.last)),
            Receipt::Busy => Step::Wait,
            Receipt::Failed if self.failures < FAILURES_MAX => {
                self.failures += 1;
                Step::Offer
            }
            Receipt::Failed | Receipt::Refused => Step::End(None),
        }
    }

    /// Handles the loss of everything that was in flight.
    pub fn on_loss(&mut self) -> Step {
        self.losses += 1;
        if self.losses > LOSSES_MAX { Step::End(None) } else { Step::Offer }
    }

    /// Reads a chunk from the disk. It is empty only at the end of the snapshot.
    ///
    /// # Errors
    /// The snapshot is damaged.
    pub fn read(&self, offset: u64, bytes_max: usize) -> Result<Bytes, String> {
        let len = (self.offer.len_bytes - offset).min(bytes_max as u64);
        let mut chunk = vec![0; len as usize];
        match self.source.read_at(offset, &mut chunk).map_err(|error| error.to_string())? {
            0 if len > 0 => return Err("the end of the snapshot is missing".into()),
            count => chunk.truncate(count),
        }
        Ok(chunk.into())
    }
}
