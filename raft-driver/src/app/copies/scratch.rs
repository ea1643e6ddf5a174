//! The buffer into which a large state is encoded while commands wait.
//!
//! The operating system provides new memory page by page, which takes as long as the encoding itself. So a replica
//! keeps one buffer, and the work after a pause gives it back. A capture that finds it in use gets new memory.

use std::mem;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::threshold::Threshold;

/// The size of an encoding from which its buffer is kept.
const KEPT_BYTES_MIN: Threshold = Threshold { usual: 16 << 20, shrunk: 256 };
/// The most capacity that is kept for each byte of the last encoding. The bytes for a digest have the name of each
/// field, so they may be several times as many as those of a snapshot.
const CAPACITY_FACTOR_MAX: usize = 16;

/// The place of the buffer between two captures.
#[derive(Default)]
pub(crate) struct Scratch(Arc<Mutex<Vec<u8>>>);

/// A buffer that returns to its place when it is dropped. The default has no such place.
#[derive(Default)]
pub(crate) struct Buffer {
    pub(crate) bytes: Vec<u8>,
    place: Weak<Mutex<Vec<u8>>>,
}

impl Scratch {
    /// Returns an empty buffer.
    pub(crate) fn take(&self) -> Buffer {
        Buffer { bytes: mem::take(&mut self.0.lock()), place: Arc::downgrade(&self.0) }
    }

    /// Returns whether a capture has a buffer.
    pub(crate) fn is_in_use(&self) -> bool {
        Arc::weak_count(&self.0) > 0
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let len = self.bytes.len();
        let Some(place) = self.place.upgrade().filter(|_| len >= KEPT_BYTES_MIN.get()) else {
            return;
        };
        self.bytes.clear();
        self.bytes.shrink_to(len.saturating_mul(CAPACITY_FACTOR_MAX));
        mem::swap(&mut *place.lock(), &mut self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills the buffer, and returns the capacity that it has had before.
    fn capture(scratch: &Scratch, len: usize) -> usize {
        let mut buffer = scratch.take();
        assert!(buffer.bytes.is_empty());
        let capacity = buffer.bytes.capacity();
        buffer.bytes.resize(len, 1);
        capacity
    }

    #[test]
    fn only_a_large_state_keeps_its_buffer() {
        let scratch = Scratch::default();
        let large = KEPT_BYTES_MIN.usual;
        let capacities = [large, large, large - 1, large - 1].map(|len| capture(&scratch, len));
        assert_eq!(capacities, [0, large, large, 0]);
    }

    #[test]
    fn two_captures_do_not_share_a_buffer() {
        let scratch = Scratch::default();
        capture(&scratch, KEPT_BYTES_MIN.usual);
        assert!(!scratch.is_in_use());
        let first = scratch.take();
        assert!(scratch.is_in_use());
        assert_eq!((first.bytes.capacity(), capture(&scratch, 1)), (KEPT_BYTES_MIN.usual, 0));
    }
}
