//! The buffer into which a large state is encoded while commands wait.
//!
//! The operating system provides new memory page by page, which takes as long as the encoding itself. So a replica
//! keeps a *spare* buffer. A digest gives it back. A snapshot keeps it, as the next savepoint, and the buffer of the
//! previous savepoint becomes the spare. A capture that finds no spare gets new memory.

use std::mem;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::threshold::Threshold;

/// The size of an encoding from which its buffer is kept.
const KEPT_BYTES_MIN: Threshold = Threshold { usual: 16 << 20, shrunk: 256 };
/// The most capacity that is kept for each byte of the last encoding. The bytes for a digest have the name of each
/// field, so they may be several times as many as those of a snapshot.
const CAPACITY_FACTOR_MAX: usize = 16;

/// The memory of one replica for its captures.
#[derive(Default)]
pub(crate) struct Scratch(Arc<Mutex<Buffers>>);

#[derive(Default)]
struct Buffers {
    spare: Vec<u8>,
    /// The buffer of the last snapshot.
    frozen: Weak<Buffer>,
    /// The number of buffers that are neither frozen nor dropped.
    open_count: usize,
}

/// A buffer that becomes the spare when it is dropped. The default belongs to no replica.
#[derive(Default)]
pub(crate) struct Buffer {
    pub(crate) bytes: Vec<u8>,
    owner: Weak<Mutex<Buffers>>,
    is_open: bool,
}

struct Frozen(Arc<Buffer>);

impl Scratch {
    /// Returns an empty buffer.
    pub(crate) fn take(&self) -> Buffer {
        let mut buffers = self.0.lock();
        buffers.open_count += 1;
        let bytes = mem::take(&mut buffers.spare);
        Buffer { bytes, owner: Arc::downgrade(&self.0), is_open: true }
    }

    /// Returns whether a capture has a buffer that it has not frozen yet.
    pub(crate) fn is_in_use(&self) -> bool {
        self.0.lock().open_count > 0
    }
}

impl Buffer {
    /// Returns `head`, followed by the bytes. They are copied, unless the previous snapshot leaves a spare that is
    /// nearly as large.
    pub(crate) fn freeze(mut self, head: &[u8]) -> Bytes {
        let len = self.bytes.len();
        let Some(owner) = self.owner.upgrade().filter(|_| len >= KEPT_BYTES_MIN.get()) else {
            return [head, &self.bytes].concat().into();
        };
        let previous = owner.lock().frozen.upgrade();
        let bytes = if previous.is_some_and(|previous| previous.bytes.len() >= len / 4 * 3) {
            self.bytes.splice(..0, head.iter().copied());
            mem::take(&mut self.bytes)
        } else {
            [head, &self.bytes].concat()
        };
        let frozen = Arc::new(Self { bytes, owner: self.owner.clone(), is_open: false });
        owner.lock().frozen = Arc::downgrade(&frozen);
        Bytes::from_owner(Frozen(frozen))
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let Some(owner) = self.owner.upgrade() else { return };
        let len = self.bytes.len();
        self.bytes.clear();
        self.bytes.shrink_to(len.saturating_mul(CAPACITY_FACTOR_MAX));
        let mut buffers = owner.lock();
        buffers.open_count -= usize::from(self.is_open);
        if len >= KEPT_BYTES_MIN.get() && self.bytes.capacity() > buffers.spare.capacity() {
            mem::swap(&mut buffers.spare, &mut self.bytes);
        }
    }
}

impl AsRef<[u8]> for Frozen {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = KEPT_BYTES_MIN.usual;

    /// Returns a filled buffer, and whether it has had the memory for that.
    fn capture(scratch: &Scratch, len: usize, byte: u8) -> (Buffer, bool) {
        let mut buffer = scratch.take();
        assert!(buffer.bytes.is_empty());
        let was_ready = buffer.bytes.capacity() >= len;
        buffer.bytes.extend(vec![byte; len]);
        (buffer, was_ready)
    }

    #[test]
    fn only_a_large_state_keeps_its_buffer() {
        let scratch = Scratch::default();
        let were_ready = [LARGE, LARGE, LARGE - 1, 1].map(|len| capture(&scratch, len, 1).1);
        assert_eq!(were_ready, [false, true, true, false]);
    }

    #[test]
    fn each_snapshot_keeps_its_bytes_and_leaves_a_spare_once_it_replaces_the_previous_one() {
        let scratch = Scratch::default();
        let holds = |bytes: &Bytes, byte| *bytes == [&b"head"[..], &vec![byte; LARGE]].concat();
        let (buffer, _) = capture(&scratch, LARGE, 1);
        assert!(scratch.is_in_use());
        let first = buffer.freeze(b"head");
        assert!(!scratch.is_in_use());

        let (buffer, was_ready) = capture(&scratch, LARGE, 2);
        let second = buffer.freeze(b"head");
        assert!(was_ready && holds(&first, 1));
        assert_eq!(scratch.0.lock().spare.capacity(), 0, "a third buffer is not needed");

        drop(first);
        assert!(capture(&scratch, LARGE, 3).1 && holds(&second, 2));
    }
}
