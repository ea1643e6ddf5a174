//! An in-memory snapshot store with delays and failures.

use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kontiki_core::{
    Index, LogPosition, Membership, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource,
    SnapshotStore, Term,
};

use super::{TIMEOUT, id};

type Failed = Box<dyn Error + Send + Sync>;

/// Returns the description of a snapshot that ends at this index.
pub fn snapshot(last: u64) -> Snapshot {
    let voters = [(id(1), "a:1"), (id(2), "b:2")];
    let membership = Arc::new(Membership::founded(voters).expect("two voters"));
    let last = LogPosition { term: Term(4), index: Index(last) };
    Snapshot { last, membership, membership_index: Index(3) }
}

/// Returns the byte at `offset` in every test snapshot. All chunks differ.
pub fn byte_at(offset: u64) -> u8 {
    (offset ^ (offset >> 8).wrapping_mul(31) ^ (offset >> 16).wrapping_mul(113)) as u8
}

/// A snapshot whose bytes are computed, so that it needs no memory.
pub struct Source {
    pub snapshot: Snapshot,
    pub len_bytes: u64,
    pub check: u32,
    /// The offset at which reading ends.
    pub ends_at: u64,
    /// The highest offset that has been read.
    pub read: Arc<AtomicU64>,
    pub is_stream: bool,
}

impl Source {
    pub fn new(last: u64, len_bytes: u64) -> Self {
        let read = Arc::default();
        Self {
            snapshot: snapshot(last),
            len_bytes,
            check: 77,
            ends_at: len_bytes,
            read,
            is_stream: false,
        }
    }
}

impl SnapshotSource for Source {
    fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    fn check(&self) -> u32 {
        self.check
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, Failed> {
        let count = self.ends_at.saturating_sub(offset).min(into.len() as u64) as usize;
        for (byte, at) in into[..count].iter_mut().zip(offset..) {
            *byte = byte_at(at);
        }
        self.read.fetch_max(offset + count as u64, Relaxed);
        Ok(count)
    }

    fn is_stream(&self) -> bool {
        self.is_stream
    }
}

/// A store that keeps one unfinished transfer and records all calls. It checks the written bytes
/// instead of keeping them.
#[derive(Clone, Default)]
pub struct Store(Arc<Mutex<Kept>>);

#[derive(Default)]
pub struct Kept {
    /// Each call to `receive`: the offer and the initial offset.
    pub begun: Vec<(SnapshotOffer, u64)>,
    pub published: Vec<SnapshotOffer>,
    /// The number of bytes written, including repeated ones.
    pub written: u64,
    /// The unfinished transfer and its number of bytes.
    partial: Option<(SnapshotOffer, u64)>,
    /// The duration of a write.
    pub write_delay: Duration,
    /// Blocks the next write until the sender is dropped.
    blocked: Option<Receiver<()>>,
    /// How many more calls to `publish` fail.
    pub publish_failures: u32,
    /// The offset up to which the source was read.
    pub source: Option<Arc<AtomicU64>>,
    /// The most bytes that were read from the source but not written yet.
    pub ahead_max: u64,
    /// The number of open sinks.
    pub open: u32,
}

impl Store {
    pub fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().expect("the lock is not poisoned")
    }

    /// Returns a store in which each write takes `write_delay`.
    pub fn slow(write_delay: Duration) -> Self {
        let store = Self::default();
        store.lock().write_delay = write_delay;
        store
    }
}

impl Store {
    /// Returns a store whose first write blocks until the sender is dropped.
    pub fn blocked() -> (Self, Sender<()>) {
        let (store, (blocks, blocked)) = (Self::default(), mpsc::channel());
        store.lock().blocked = Some(blocked);
        (store, blocks)
    }

    /// Returns whether the blocked write has begun.
    pub fn is_writing(&self) -> bool {
        self.lock().blocked.is_none()
    }
}

impl SnapshotStore for Store {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, Failed> {
        Ok(None)
    }

    fn build(&self, _: &Snapshot) -> Result<Box<dyn SnapshotSink>, Failed> {
        Err("this store does not build snapshots".into())
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, Failed> {
        let mut kept = self.lock();
        assert_eq!(kept.open, 0, "the previous sink is closed");
        kept.open = 1;
        let same = kept.partial.take().filter(|(partial, _)| partial == offer);
        let offset = same.map_or(0, |(_, offset)| offset);
        kept.begun.push((offer.clone(), offset));
        let (store, offer) = (self.clone(), offer.clone());
        Ok(Box::new(Sink { store, offer, offset }))
    }

    fn retain(&self, _: LogPosition) -> Result<(), Failed> {
        Ok(())
    }
}

struct Sink {
    store: Store,
    offer: SnapshotOffer,
    offset: u64,
}

impl SnapshotSink for Sink {
    fn offset(&self) -> u64 {
        self.offset
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failed> {
        let (delay, blocked) = {
            let mut kept = self.store.lock();
            (kept.write_delay, kept.blocked.take())
        };
        std::thread::sleep(delay);
        if let Some(blocked) = blocked {
            let _ = blocked.recv_timeout(2 * TIMEOUT); // Nothing is ever sent.
        }
        for (byte, at) in bytes.iter().zip(self.offset..) {
            assert_eq!(*byte, byte_at(at), "at {at}");
        }
        self.offset += bytes.len() as u64;
        let mut kept = self.store.lock();
        kept.written += bytes.len() as u64;
        kept.partial = Some((self.offer.clone(), self.offset));
        let ahead = kept.source.as_ref().map_or(0, |it| it.load(Relaxed));
        kept.ahead_max = kept.ahead_max.max(ahead.saturating_sub(self.offset));
        Ok(())
    }

    fn publish(self: Box<Self>) -> Result<(), Failed> {
        let mut kept = self.store.lock();
        kept.partial = None;
        if self.offset != self.offer.len_bytes {
            return Err("the snapshot is incomplete".into());
        }
        if let Some(rest) = kept.publish_failures.checked_sub(1) {
            kept.publish_failures = rest;
            return Err("wrong checksum".into());
        }
        kept.published.push(self.offer.clone());
        drop(kept);
        Ok(())
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        self.store.lock().open = 0;
    }
}
