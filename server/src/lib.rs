//! A replicated key-value store on Kontiki that speaks the etcd v3 API.
//!
//! This package provides the program `kontiki`; run `kontiki --help` for its commands. Use
//! `kontiki-client` to call the store, and the crate `kontiki` to replicate your own service. The
//! modules of this library are public only for the program and for its tests and benchmarks.

#[doc(hidden)]
pub mod admin;
#[doc(hidden)]
pub mod allocator;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod certificates;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod import;
#[doc(hidden)]
pub mod ports;
#[doc(hidden)]
pub mod proto;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod store;
