//! Typed tables, for the part of an [`App`](crate::App) that stays on disk.
//!
//! ```
//! use kontiki::{App, Context, Table, Tables};
//!
//! const SIZES: Table<String, u64> = Table::new("sizes");
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Files {
//!     tables: Tables,
//! }
//!
//! impl App for Files {
//!     type Command = (String, u64);
//!     type Response = Option<u64>;
//!
//!     fn apply(&mut self, _: &Context, (name, size): (String, u64)) -> Option<u64> {
//!         self.tables.insert(SIZES, name, &size)
//!     }
//!
//!     fn disk_tables(&mut self) -> Option<&mut Tables> {
//!         Some(&mut self.tables)
//!     }
//! }
//! ```
//! All groups of a node or a host share the file `tables.db` in its data directory. A node
//! [on a log of your own](crate::Node::start_with) keeps its rows in memory.

#[cfg(feature = "wal")]
pub use crate::start::import::{Import, ImportError};
pub use kontiki_driver::tables::{
    AsKey, COMMAND_BYTES_MAX, KEY_BYTES_MAX, Key, KeyRange, Prefetch, Table, Tables,
    VALUE_BYTES_MAX,
};
