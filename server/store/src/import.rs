//! Copies the data of etcd into a backup, from which a new cluster can be started.
//!
//! ```text
//!   etcd ─▶ its snapshot (bbolt) ─▶ changes ─▶ snapshot of Kontiki ─▶ backup ─▶ restore
//!              bolt.rs               etcd.rs    store/snapshot/foreign.rs
//! ```
//! The copy has the same keys, revisions, history and leases.

mod bolt;
mod etcd;

pub use bolt::{Bolt, BoltError, Row, Rows};
pub use etcd::{EtcdFile, EtcdFileError};

#[cfg(test)]
mod tests;
