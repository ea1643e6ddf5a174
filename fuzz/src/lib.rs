//! Fuzz targets for `kontiki-server` and `kontiki-grpc`. All other targets are in
//! `kontiki_searches::fuzz`.
#![forbid(unsafe_code)]

#[cfg(feature = "kv")]
pub mod kv_store;
#[cfg(feature = "grpc")]
pub mod peer_messages;
#[cfg(all(test, any(feature = "kv", feature = "grpc")))]
mod seeds;

// `server/store/src/store/tests/model.rs`, which `kv_store` includes, expects these modules here.
#[cfg(feature = "kv")]
pub use kontiki_server::{proto, store};

use kontiki_benchkit::Allocations;

/// The allocation limit for empty input. It includes the buffers of up to 1 MiB that codecs
/// allocate before they have read any data.
const ALLOCATION_BASE_BYTES: u64 = 4 << 20;
/// The additional allocation limit for each byte of input.
const ALLOCATION_BYTES_PER_INPUT_BYTE: u64 = 1 << 10;

/// Runs a target and limits how much it allocates in proportion to its input.
///
/// # Panics
/// Panics if the target panics or exceeds the limit.
pub fn run_with_allocation_limit(bytes: &[u8], target: fn(&[u8])) {
    let before = Allocations::now();
    target(bytes);
    let allocated = (Allocations::now() - before).bytes;
    let limit = ALLOCATION_BASE_BYTES + ALLOCATION_BYTES_PER_INPUT_BYTE * bytes.len() as u64;
    assert!(
        allocated <= limit,
        "allocated {allocated} bytes for {} bytes of input; the limit is {limit}",
        bytes.len()
    );
}
