//! Runs `kontiki_searches::fuzz::decoders` and limits its allocations.
#![no_main]

use kontiki_benchkit::Counting;
use kontiki_fuzz::run_with_allocation_limit;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| run_with_allocation_limit(
    bytes,
    kontiki_searches::fuzz::decoders::run
));
