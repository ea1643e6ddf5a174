//! Runs an [`App`]: typed commands on a state, each executed exactly once.
//!
//! The rule is that a replica has the state that the group acknowledged, or does not serve:
//!
//! | module | rule |
//! |---|---|
//! | `command` | a command is executed only if all of it is decoded |
//! | `outside` | the entry of a caller that is no member is rewritten before it is proposed |
//! | `fidelity` | a value is written only if decoding gives it back |
//! | `format` | a group writes only what all of its members can read |
//! | `group` | the first state and the active version are replicated |
//! | `keys` | a command with a key is executed once while the group remembers that key |
//! | `registry` | the root of the hosts registers the id of each group once |
//! | `rejections` | a command that panics is rejected by an entry, so that no later release executes it |
//! | `digest`, `comparison` | replicas compare their responses and states through the log |
//! | `image` | a snapshot is written only if it can be read, and read only if nothing is lost |
//! | `replica/aborts` | a command that ends the process is named |
//! | `skips` | an operator may have that command rejected, if no member has executed it |
//! | `replica` | applies entries under these rules |
//! | `savepoint` | undoes a command that has panicked |
//! | `standby` | a second copy of the state is captured in place of the first, and must equal it |
//!
//! A replica only reacts to entries. The engine proposes them; see [`protocol`].

mod any;
mod command;
mod contract;
mod copies;
mod entry;
mod group;
mod listing;
mod outside;
mod replica;
mod snapshot;

pub use contract::App;
pub use contract::query::{Queries, Query};
pub(crate) use entry::{fired_at, head_in};
pub use replica::runner::{Runner, View};

/// The interface between a [`Runner`] and the engine or the simulator. It is not a stable API.
pub mod protocol {
    pub use super::any::{AnyApp, AppType};
    pub use super::command::{Prepared, Response, command_of, decode_command, decode_response};
    pub use super::contract::host::Host;
    pub use super::contract::query::{AnyQuery, decode_value, encode_value};
    pub use super::entry::format::{Format, FormatNumber, NEWEST_FORMAT_NUMBER};
    pub use super::entry::key::{KeyRefusal, is_valid_key};
    pub use super::entry::registration::{Directive, Registered, Registration};
    pub use super::entry::skip_vote::SkipVote;
    pub use super::entry::{
        Control, FirstPart, Roster, admit_key, has_key, ids_in, is_command, is_in_format_4,
    };
    pub use super::group::comparison::{Divergence, Remedy, Standing};
    pub use super::group::registry::{Directives, Registry};
    pub use super::group::skips::Skip;
    pub use super::group::{Founding, Phase};
    pub use super::listing::{Listed, StateSink, list_state};
    pub use super::outside::{Stamp, rewrite_entry, rewrite_frame};
    pub use super::replica::duties::{Activation, is_active};
    pub use super::replica::{AbortNote, Executed, Overview, PROMISES_MAX, RejectReply, Replica};
    pub use super::snapshot::Image;
    pub use crate::panics::without_panic;
    pub use crate::source_reader::SourceReader;
    pub use crate::tables::database::{
        Change, Database, Direction, Saving, Store, StoreView, StoredRows, Use,
    };
    pub use crate::tables::rows::Blob;
    pub use crate::tables::stream::Incoming;
    pub use crate::values::digest::Fingerprint;
}

#[cfg(test)]
mod tests;
