//! Checks today's code against the releases in `tests/releases/list`, at the root of the
//! repository. `tests/releases/record` wrote the test data.
//!
//! ```text
//! stores      data directories and backups of the store open with all their content
//! apps        so do the directories of an `App` and of a host
//! killed      so do groups and hosts that were killed under load, and the backup of an `App`
//! sessions    so does a state machine with sessions
//! interface   commands, flags, variables, files, routes and metrics are still there
//! upgrade     a cluster of the newest release is stopped under load, and starts with today's binary
//! incident    an upgrade is followed by a mistake, its repair, and restores
//! ```
#![cfg(unix)]

mod apps;
mod incident;
mod interface;
mod killed;
#[allow(dead_code, unused_imports)] // The process tests use the rest.
#[path = "../process/kit/mod.rs"]
mod kit;
mod release;
mod sessions;
mod stores;
mod upgrade;
