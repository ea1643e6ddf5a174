//! The simulator itself: it is deterministic, detects faults, and shrinks failing plans.

mod broken;
#[cfg(feature = "world")]
mod engine;
mod seeds;
