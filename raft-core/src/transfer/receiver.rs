//! The receiving side of InstallSnapshot, for one replica. Its methods write to the disk.
//!
//! One transfer is open at a time. A new offer replaces it, unless the offer is from an older term,
//! or from another node in the same term. An offer of the same transfer resumes it. A chunk is
//! written only at the next offset, and the snapshot is made durable after the last chunk.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use core::fmt;

use super::{Extent, Receipt};
use crate::{NodeId, Snapshot, SnapshotOffer, SnapshotSink, SnapshotStore, Term};

/// The transfer that a replica receives now, and the last one that it has completed.
#[derive(Default)]
pub struct Receiver {
    current: Option<(Arc<SnapshotOffer>, Extent)>,
    /// `None` once the current transfer has ended.
    sink: Option<Box<dyn SnapshotSink>>,
    delivered: Option<Arc<SnapshotOffer>>,
}

/// The result of an offer or a chunk.
#[derive(Debug, Default)]
pub struct Handled {
    /// The reply, unless the input had no effect.
    pub receipt: Option<Receipt>,
    /// The snapshot that has just become durable, and the term of its sender.
    pub published: Option<(Term, Snapshot)>,
    /// The unusual event that occurred, if any.
    pub incident: Option<Incident>,
}

/// An unusual event of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incident {
    /// The receiver had some of the bytes.
    Resumed,
    /// A leader of this newer term has offered a snapshot.
    NewerLeader(Term),
    /// Another node has offered a snapshot as the leader of the same term.
    SecondLeader,
    /// The store takes no streams.
    NeedsFile,
    /// The chunk belongs to another transfer than the current one.
    StaleChunk,
    /// The transfer of the chunk has ended.
    Ended,
    /// The chunk was received before.
    DuplicateChunk,
    /// Bytes before the chunk are missing.
    MisplacedChunk,
    /// The chunk ends after the offered length.
    ExcessChunk,
    /// The store has failed for this reason.
    Storage(String),
}

impl Receiver {
    /// Begins or resumes a transfer, and ends any other.
    pub fn on_offer(
        &mut self,
        offer: &Arc<SnapshotOffer>,
        extent: Extent,
        store: &dyn SnapshotStore,
    ) -> Handled {
        if let Some(incident) = self.rejection_cause(offer) {
            return incident.with(Receipt::Refused);
        }
        if self.delivered.as_ref() == Some(offer) {
            return Receipt::Delivered.into();
        }
        let offered = Some((Arc::clone(offer), extent));
        // A store resumes a file by itself. Close the old one before it opens a new one.
        let kept = self.sink.take().filter(|_| extent == Extent::Stream && self.current == offered);
        self.current = offered;
        let opened = match (kept, extent) {
            (Some(sink), _) => Some(Ok(sink)),
            (None, Extent::File) => Some(store.receive(offer)),
            (None, Extent::Stream) => store.receive_stream(&offer.snapshot),
        };
        let sink = match opened {
            Some(Ok(sink)) => sink,
            Some(Err(error)) => return Incident::Storage(error.to_string()).into(),
            None => return Incident::NeedsFile.with(Receipt::Refused),
        };
        let resumed = (sink.offset() > 0).then_some(Incident::Resumed);
        let is_complete = extent == Extent::File && sink.offset() >= offer.len_bytes;
        let handled = if is_complete { self.publish(offer, sink) } else { self.keep(sink) };
        Handled { incident: handled.incident.or(resumed), ..handled }
    }

    /// Writes a chunk, and publishes the snapshot after the last one.
    pub fn on_chunk(&mut self, from: NodeId, transfer: u64, offset: u64, bytes: &[u8]) -> Handled {
        let is_named =
            |(offer, _): &(Arc<SnapshotOffer>, _)| offer.from == from && offer.transfer == transfer;
        let Some((offer, extent)) = self.current.clone().filter(is_named) else {
            return Incident::StaleChunk.into();
        };
        let end = offset.saturating_add(bytes.len() as u64);
        let fits = extent == Extent::Stream || end <= offer.len_bytes;
        let Some(mut sink) = self.sink.take_if(|sink| sink.offset() == offset && fits) else {
            return match &self.sink {
                Some(sink) if offset < sink.offset() => Incident::DuplicateChunk.into(),
                Some(sink) if offset > sink.offset() => Incident::MisplacedChunk.into(),
                Some(_) => Incident::ExcessChunk.into(),
                None if bytes.is_empty() && self.delivered == Some(offer) => {
                    Receipt::Delivered.into()
                }
                None => Incident::Ended.into(),
            };
        };
        let is_last = match extent {
            Extent::File => end == offer.len_bytes,
            Extent::Stream => bytes.is_empty(),
        };
        match sink.write(bytes) {
            Ok(()) if is_last => self.publish(&offer, sink),
            Ok(()) => self.keep(sink),
            Err(error) => Incident::Storage(error.to_string()).into(),
        }
    }

    /// Returns the number of bytes that have arrived, while this transfer is open.
    pub fn received(&self, offer: &SnapshotOffer) -> Option<u64> {
        self.extent_of(offer).and(self.sink.as_ref()).map(|sink| sink.offset())
    }

    /// Handles the loss of a transfer's connection. Closes a file, and keeps a stream open. Another offer
    /// resumes either.
    pub fn interrupt(&mut self, offer: &SnapshotOffer) {
        if self.extent_of(offer) == Some(Extent::File) {
            self.sink = None;
        }
    }

    /// Ends a transfer whose sender has not returned. The bytes of a stream are deleted.
    pub fn abandon(&mut self, offer: &SnapshotOffer) {
        if self.extent_of(offer).is_some() {
            self.sink = None;
        }
    }

    fn extent_of(&self, offer: &SnapshotOffer) -> Option<Extent> {
        self.current.as_ref().filter(|(current, _)| **current == *offer).map(|(_, extent)| *extent)
    }

    /// Returns the reason to reject an offer: the current transfer is from a newer term, or from
    /// another leader of the same term.
    fn rejection_cause(&self, offer: &SnapshotOffer) -> Option<Incident> {
        let (current, _) = self.current.as_ref()?;
        if current.term > offer.term {
            return Some(Incident::NewerLeader(current.term));
        }
        (current.term == offer.term && current.from != offer.from).then_some(Incident::SecondLeader)
    }

    fn keep(&mut self, sink: Box<dyn SnapshotSink>) -> Handled {
        Receipt::Received(self.sink.insert(sink).offset()).into()
    }

    fn publish(&mut self, offer: &Arc<SnapshotOffer>, sink: Box<dyn SnapshotSink>) -> Handled {
        if let Err(error) = sink.publish().map_err(|error| error.to_string()) {
            return Incident::Storage(error).with(Receipt::Failed);
        }
        self.delivered = Some(Arc::clone(offer));
        Handled {
            published: Some((offer.term, offer.snapshot.clone())),
            ..Receipt::Delivered.into()
        }
    }
}

impl Incident {
    fn with(self, receipt: Receipt) -> Handled {
        Handled { receipt: Some(receipt), ..self.into() }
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

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Resumed => "the transfer has resumed",
            Self::NewerLeader(_) => "a newer leader has offered a snapshot",
            Self::SecondLeader => "another node is the leader of this term",
            Self::NeedsFile => "the receiver takes only snapshot files",
            Self::StaleChunk => "another transfer has begun",
            Self::Ended => "the transfer has ended",
            Self::DuplicateChunk => "the chunk was received before",
            Self::MisplacedChunk => "the chunk does not continue the snapshot",
            Self::ExcessChunk => "the chunks exceed the offered length",
            Self::Storage(reason) => reason,
        })
    }
}

impl fmt::Debug for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver").field("current", &self.current).finish_non_exhaustive()
    }
}
