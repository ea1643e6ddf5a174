//! Fuzz targets. Each target accepts any bytes, interprets them as a sequence of choices, and
//! panics if a rule is violated. The crate `fuzz` runs them with libFuzzer, and a normal test runs
//! them on the seed inputs.

pub mod core_events;
pub mod decoders;
pub mod follower;
mod input;
mod log;
pub mod membership;
mod mutate;
pub mod values;
pub mod wal_bytes;
pub mod wal_mutated;

pub use input::Input;
pub use mutate::mutated;

/// A fuzz target. It accepts any bytes and panics if a rule is violated.
pub type Target = fn(&[u8]);

/// The targets of this crate by name. The crate `fuzz` contains further targets.
pub const TARGETS: [(&str, Target); 6] = [
    ("core_events", core_events::run),
    ("decoders", decoders::run),
    ("membership", membership::run),
    ("values", values::run),
    ("wal_bytes", wal_bytes::run),
    ("wal_mutated", wal_mutated::run),
];
