//! Runs `kontiki_searches::fuzz::values`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kontiki_searches::fuzz::values::run(bytes));
