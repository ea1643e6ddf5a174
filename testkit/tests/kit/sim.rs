//! The simulator itself: it is deterministic, detects faults, and shrinks failing plans.

mod broken;
mod seeds;
