//! A replicated key-value store on Kontiki that speaks the etcd v3 API.
//!
//! This package provides the program `kontiki`; run `kontiki --help` for its commands. Use
//! `kontiki-client` to call the store, and the crate `kontiki` to replicate your own service. The
//! modules of this library are public only for the program and for its tests and benchmarks.

#![doc(hidden)]

pub mod admin;
pub mod allocator;
pub mod backup;
pub mod certificates;
mod checksum;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod import;
mod output;
pub mod ports;
pub mod proto;
pub mod server;
pub mod store;
