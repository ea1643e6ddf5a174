//! One member of the key-value store: its settings, its etcd API and its backups.
//!
//! This crate is internal, and any release may change it.

#![doc(hidden)]

pub mod admin;
pub mod backup;
pub mod certificates;
pub mod config;
pub mod output;
pub mod server;

use kontiki_store::{proto, store};
