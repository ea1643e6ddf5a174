//! The receiver of the snapshots of one replica. Its methods write to the disk.

use std::sync::Arc;

use kontiki_core::{NodeId, Snapshot, SnapshotOffer, SnapshotSink, SnapshotStore, Term};

use super::Receipt;

/// The transfer that a replica receives now, and the last one that it has completed.
#[derive(Default)]
pub struct Receiver {
    current: Option<Arc<SnapshotOffer>>,
    /// `None` once the current transfer has ended.
    sink: Option<Box<dyn SnapshotSink>>,
    delivered: Option<Arc<SnapshotOffer>>,
}

/// The result of an offer or a chunk.
#[derive(Debug, Default)]
pub struct Handled {
    /// The answer, unless the input had no effect.
    pub receipt: Option<Receipt>,
    /// The snapshot that has just become durable, and the term of its sender.
    pub published: Option<(Term, Snapshot)>,
    /// The departure from the usual course, if any.
    pub incident: Option<Incident>,
}

/// An unusual event of a transfer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Incident {
    #[error("the transfer has resumed")]
    Resumed,
    #[error("another leader has offered a snapshot")]
    OtherLeader,
    #[error("another transfer has begun")]
    StaleChunk,
    #[error("the transfer has ended")]
    Ended,
    #[error("the chunk was received before")]
    DuplicateChunk,
    #[error("the chunk does not continue the snapshot")]
    MisplacedChunk,
    #[error("{0}")]
    Storage(String),
}

impl Receiver {
    /// Begins or resumes a transfer, and ends any other.
    pub fn on_offer(&mut self, offer: &Arc<SnapshotOffer>, store: &dyn SnapshotStore) -> Handled {
        if let Some(current) = &self.current
            && (current.term > offer.term
                || (current.term == offer.term && current.from != offer.from))
        {
            return Handled { receipt: Some(Receipt::Refused), ..Incident::OtherLeader.into() };
        }
        if self.delivered.as_ref() == Some(offer) {
            return Receipt::Delivered.into();
        }
        self.current = None;
        self.sink = None; // Close the old file before the store opens a new one.
        let sink = match store.receive(offer) {
            Ok(sink) => sink,
            Err(error) => return Incident::Storage(error.to_string()).into(),
        };
        self.current = Some(Arc::clone(offer));
        let resumed = (sink.offset() > 0).then_some(Incident::Resumed);
        let handled = self.advance(offer, sink);
        Handled { incident: handled.incident.or(resumed), ..handled }
    }

    /// Writes a chunk, and publishes the snapshot after the last one.
    pub fn on_chunk(&mut self, from: NodeId, transfer: u64, offset: u64, bytes: &[u8]) -> Handled {
        let current = self.current.clone().filter(|it| it.from == from && it.transfer == transfer);
        let Some(offer) = current else { return Incident::StaleChunk.into() };
        let fits = bytes.len() as u64 <= offer.len_bytes.saturating_sub(offset);
        let Some(mut sink) = self.sink.take_if(|sink| sink.offset() == offset && fits) else {
            return match &self.sink {
                Some(sink) if offset < sink.offset() => Incident::DuplicateChunk.into(),
                Some(_) => Incident::MisplacedChunk.into(),
                None if bytes.is_empty() && self.delivered == self.current => {
                    Receipt::Delivered.into()
                }
                None => Incident::Ended.into(),
            };
        };
        match sink.write(bytes) {
            Ok(()) => self.advance(&offer, sink),
            Err(error) => Incident::Storage(error.to_string()).into(),
        }
    }

    /// Closes the file of a transfer. Another offer resumes it.
    pub fn close(&mut self, offer: &SnapshotOffer) {
        if self.current.as_deref() == Some(offer) {
            self.sink = None;
        }
    }

    /// Publishes the snapshot if it is complete, and asks for the next chunk otherwise.
    fn advance(&mut self, offer: &Arc<SnapshotOffer>, sink: Box<dyn SnapshotSink>) -> Handled {
        if sink.offset() < offer.len_bytes {
            return Receipt::Received(self.sink.insert(sink).offset()).into();
        }
        if let Err(error) = sink.publish().map_err(|error| error.to_string()) {
            return Handled { receipt: Some(Receipt::Failed), ..Incident::Storage(error).into() };
        }
        self.delivered = Some(Arc::clone(offer));
        Handled {
            published: Some((offer.term, offer.snapshot.clone())),
            ..Receipt::Delivered.into()
        }
    }
}

impl From<Receipt> for Handled {
    fn from(receipt: Receipt) -> Self {
        Self { receipt: Some(receipt), ..Self::default() }
    }
}

impl From<Incident> for Handled {
    fn from(incident: Incident) -> Self {
        Self { incident: Some(incident), ..Self::default() }
    }
}
