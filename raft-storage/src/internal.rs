//! Items for the other crates of Kontiki, its tests and its fuzzers. Applications should not use them.

pub mod formats;

pub use crate::backup::archive::{Archive, ArchiveWriter};
pub use crate::backup::restore::{is_unrelated_backup, restore_snapshot};
pub use crate::backup::restore_groups::copy_snapshot;
pub use crate::disk::{OnDevice, list_or_empty, read_full, read_stored, write_full};
pub use crate::files::outage::with_control_reads;
pub use crate::retained::{Retained, RetainedError, RetainedGroups};
pub use crate::snapshots::open_snapshots;
pub use crate::wal::set_aside::set_aside_log;
pub use crate::wal::take_back::take_back_log;
