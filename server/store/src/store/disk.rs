//! The three tables, as LSM trees in one directory.

mod catalog;
pub(super) mod directory;
pub(super) mod folder;
mod levels;
mod manifest;
mod merge;
pub(super) mod merger;
mod queue;
pub(super) mod runs;
mod schedule;
mod seal;
mod settings;
pub(super) mod table;
pub(super) mod tables;
