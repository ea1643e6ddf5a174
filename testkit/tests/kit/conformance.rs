//! Conformance suites: correct implementations pass, and faulty ones fail with the right rule.

mod faulty;
mod log_store;
mod snapshot_store;
mod transport;
