//! Tunes glibc's dynamic trim threshold, so that a process with large batches reuses the memory of
//! their buffers.
//!
//! glibc returns the free end of a heap to the kernel once it exceeds twice the largest block that was
//! freed so far. The buffers of a few batches exceed that again and again, so each batch would fault its
//! pages in anew. That takes a tenth of a node's CPU time. Most of the buffers belong to the crates of
//! the transport, so no pool of ours could keep them.

use std::hint::black_box;
use std::sync::Once;

/// The size of a batch from which its buffers are worth keeping.
const LARGE_BYTES: usize = 128 << 10;
/// Half of the free memory that each heap may then keep.
const BLOCK_BYTES: usize = 4 << 20;

/// Frees one larger block after the first large batch. Its pages are never touched.
pub(crate) fn on_batch(size_bytes: usize) {
    static FREED: Once = Once::new();
    if size_bytes >= LARGE_BYTES {
        FREED.call_once(|| drop(black_box(Vec::<u8>::with_capacity(BLOCK_BYTES))));
    }
}
