//! The state machine of the key-value store, which knows nothing of Raft or of the network.
//!
//! This crate is internal, and any release may change it.

#![doc(hidden)]

mod checksum;
pub mod import;
pub mod proto;
pub mod store;
