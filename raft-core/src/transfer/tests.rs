//! Streams between a sender and a receiver. The transport and the simulators test files.

use core::time::Duration;
use std::sync::{Arc, Mutex};

use super::*;
use crate::{
    Index, LogPosition, Membership, NodeId, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource,
    SnapshotStore, SnapshotStoreError, Term,
};

type Result<T> = std::result::Result<T, SnapshotStoreError>;

const PATIENCE: Duration = Duration::from_secs(30);

struct Source(Snapshot);

impl SnapshotSource for Source {
    fn snapshot(&self) -> &Snapshot {
        &self.0
    }

    fn len_bytes(&self) -> u64 {
        0
    }

    fn check(&self) -> u32 {
        0
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize> {
        Ok(std::io::Read::read(&mut &b"one two"[offset as usize..], into)?)
    }

    fn is_stream(&self) -> bool {
        true
    }
}

/// Keeps the published snapshots.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<Vec<Vec<u8>>>>);

struct Sink(Store, Vec<u8>);

impl SnapshotStore for Store {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>> {
        Ok(None)
    }

    fn build(&self, _: &Snapshot) -> Result<Box<dyn SnapshotSink>> {
        Err("it has no files".into())
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>> {
        self.build(&offer.snapshot)
    }

    fn receive_stream(&self, _: &Snapshot) -> Option<Result<Box<dyn SnapshotSink>>> {
        Some(Ok(Box::new(Sink(self.clone(), Vec::new()))))
    }

    fn retain(&self, _: LogPosition) -> Result<()> {
        Ok(())
    }
}

impl SnapshotSink for Sink {
    fn offset(&self) -> u64 {
        self.1.len() as u64
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.1.extend(bytes);
        Ok(())
    }

    fn publish(self: Box<Self>) -> Result<()> {
        self.0.0.lock().expect("no panic").push(self.1);
        Ok(())
    }
}

struct Link {
    sender: Sender,
    receiver: Receiver,
    store: Store,
    now: Duration,
}

impl Link {
    fn new() -> Self {
        let from = NodeId::new(1).expect("not zero");
        let membership = Arc::new(Membership::new([from]).expect("a voter"));
        let last = LogPosition { term: Term(2), index: Index(9) };
        let source = Arc::new(Source(Snapshot { last, membership, membership_index: Index(1) }));
        let sender = Sender::new(from, Term(2), 7, source, PATIENCE);
        Self { sender, receiver: Receiver::default(), store: Store::default(), now: Duration::ZERO }
    }

    fn perform(&mut self, step: SenderTask) -> SenderTask {
        let offer = Arc::clone(self.sender.offer());
        let handled = match step {
            SenderTask::Continue(offset) => {
                let chunk = self.sender.read(offset, 4).expect("readable");
                self.receiver.on_chunk(offer.from, offer.transfer, offset, &chunk)
            }
            _ => self.receiver.on_offer(&offer, self.sender.extent(), &self.store),
        };
        self.sender.on_receipt(self.now, handled.receipt.expect("an answer"))
    }

    fn published(&self) -> Vec<Vec<u8>> {
        self.store.0.lock().expect("no panic").clone()
    }
}

#[test]
fn a_stream_resumes_after_a_loss_and_is_published_only_by_its_empty_chunk() {
    let mut link = Link::new();
    assert_eq!(link.perform(SenderTask::Offer), SenderTask::Continue(0));
    assert_eq!(link.perform(SenderTask::Continue(0)), SenderTask::Continue(4));
    link.receiver.interrupt(link.sender.offer());
    assert_eq!(link.perform(SenderTask::Offer), SenderTask::Continue(4));
    assert_eq!(link.perform(SenderTask::Continue(4)), SenderTask::Continue(7));
    assert!(link.published().is_empty());
    let delivered = SenderTask::End(Some(link.sender.offer().snapshot.last));
    assert_eq!(link.perform(SenderTask::Continue(7)), delivered);
    assert_eq!(link.perform(SenderTask::Offer), delivered, "the receipt may have been lost");
    assert_eq!(link.published(), [b"one two"]);
}

#[test]
fn a_stream_ends_if_its_receiver_has_lost_the_beginning() {
    let mut link = Link::new();
    link.perform(SenderTask::Offer);
    link.perform(SenderTask::Continue(0));
    link.receiver.abandon(link.sender.offer());
    assert_eq!(link.perform(SenderTask::Offer), SenderTask::End(None));
    assert!(link.published().is_empty());
}

#[test]
fn only_progress_renews_the_timeout() {
    let mut link = Link::new();
    link.perform(SenderTask::Offer);
    link.now = Duration::from_secs(20);
    link.perform(SenderTask::Continue(0));
    link.now = Duration::from_secs(40);
    link.perform(SenderTask::Offer);
    assert_eq!(link.sender.on_loss(Duration::from_secs(49)), SenderTask::Offer);
    assert_eq!(link.sender.on_loss(Duration::from_secs(50)), SenderTask::End(None));
}

#[test]
fn a_stream_does_not_keep_its_view_in_a_long_queue() {
    let mut sender = Link::new().sender;
    assert_eq!(sender.on_receipt(PATIENCE / 2, Receipt::Busy), SenderTask::Wait);
    assert_eq!(sender.on_receipt(PATIENCE, Receipt::Busy), SenderTask::End(None));
}
