//! Runs `kontiki_searches::fuzz::membership`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kontiki_searches::fuzz::membership::run(bytes));
