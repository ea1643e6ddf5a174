//! A replicated key-value store on Kontiki that speaks the etcd v3 API.
//!
//! This package provides the program `kontiki`; run `kontiki --help` for its commands. Use
//! `kontiki-client` to call the store, and the crate `kontiki` to replicate your own service. The
//! modules of this library are public only for the program and for its tests and benchmarks.

#![doc(hidden)]

pub mod allocator;
pub mod cli;
pub mod cluster;
pub mod ports;

use kontiki_member::output;
pub use kontiki_member::{admin, backup, certificates, config, server};
pub use kontiki_store::{import, proto, store};
