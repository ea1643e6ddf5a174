//! Runs `kontiki_searches::fuzz::core_events`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kontiki_searches::fuzz::core_events::run(bytes));
