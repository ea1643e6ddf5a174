//! Runs `kontiki_searches::fuzz::wal_mutated`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kontiki_searches::fuzz::wal_mutated::run(bytes));
