//! A snapshot store in memory. It keeps only the newest snapshot, and resumes no transfer.
//!
//! The test of the transport receives into it. A node needs one only with `kontiki::machine::start`.

use std::sync::{Arc, Mutex, MutexGuard};

use kontiki::storage::{
    LogPosition, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore,
};
use kontiki_core::SnapshotStoreError;
use kontiki_testkit::conformance::snapshot_store::crc32c;

#[derive(Clone, Default)]
pub struct MemorySnapshots(Arc<Mutex<Contents>>);

#[derive(Default)]
struct Contents {
    newest: Option<Arc<Image>>,
    /// The only transfer that may be published.
    receiving: Option<SnapshotOffer>,
}

struct Image {
    snapshot: Snapshot,
    bytes: Vec<u8>,
}

/// A snapshot that is not published yet.
struct Draft {
    store: MemorySnapshots,
    image: Image,
    /// `None` for a snapshot of this node's own state.
    offer: Option<SnapshotOffer>,
}

impl MemorySnapshots {
    fn draft(&self, snapshot: &Snapshot, offer: Option<SnapshotOffer>) -> Box<dyn SnapshotSink> {
        let image = Image { snapshot: snapshot.clone(), bytes: Vec::new() };
        Box::new(Draft { store: self.clone(), image, offer })
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("not poisoned")
    }
}

impl SnapshotStore for MemorySnapshots {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError> {
        Ok(self.lock().newest.clone().map(|image| image as _))
    }

    fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        Ok(self.draft(snapshot, None))
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        self.lock().receiving = Some(offer.clone());
        Ok(self.draft(&offer.snapshot, Some(offer.clone())))
    }

    fn retain(&self, _: LogPosition) -> Result<(), SnapshotStoreError> {
        Ok(()) // `publish` has dropped the older snapshot.
    }
}

impl SnapshotSink for Draft {
    fn offset(&self) -> u64 {
        self.image.len_bytes()
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotStoreError> {
        self.image.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn publish(self: Box<Self>) -> Result<(), SnapshotStoreError> {
        let Self { store, image, offer } = *self;
        let mut store = store.lock();
        if let Some(offer) = offer {
            if offer.len_bytes != image.len_bytes() || offer.check != image.check() {
                return Err("the snapshot does not match its offer".into());
            }
            if store.receiving != Some(offer) {
                return Err("another transfer has replaced this one".into());
            }
        }
        // A node's own snapshot may be finished after a newer one has arrived from the leader.
        let last = image.snapshot.last.index;
        if store.newest.as_ref().is_none_or(|newest| newest.snapshot.last.index <= last) {
            store.newest = Some(Arc::new(image));
        }
        Ok(())
    }
}

impl SnapshotSource for Image {
    fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    fn len_bytes(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn check(&self) -> u32 {
        crc32c(&self.bytes)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, SnapshotStoreError> {
        let mut rest = self.bytes.get(usize::try_from(offset)?..).unwrap_or_default();
        Ok(std::io::Read::read(&mut rest, into)?)
    }
}
