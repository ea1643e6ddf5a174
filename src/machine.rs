//! The low-level API: state machines of your own, for a state that is too large for an
//! [`App`](crate::App) or durable by itself.
//!
//! Implement [`StateMachine`], and start it with
//! [`Builder::start_machine`](crate::Builder::start_machine). Its [`Handle`] proposes commands as
//! bytes. To have them executed exactly once, embed the table of [`sessions`](crate::sessions).
//! [`start`] runs a node without any built-in part.

pub use crate::engine::config::Config;
#[cfg(feature = "wal")]
pub use crate::engine::meters::Meters;
pub use crate::engine::reads::ReadPermit;
pub use crate::error::{ProposeError, Refused, SnapshotError};
pub use crate::handle::launch::{Parts, start};
pub use crate::handle::{Handle, OfApp};
pub use crate::peers::{AskError, Inbox, QUESTION_BYTES_MAX};
#[cfg(feature = "wal")]
pub use crate::start::Opened;
#[cfg(feature = "wal")]
pub use crate::start::import::{ImportError, import};
pub use kontiki_core::{Entry, Payload};
pub use kontiki_driver::{Applied, Runner, StateMachine};
