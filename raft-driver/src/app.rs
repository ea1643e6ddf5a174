//! The replicated state machine of an [`App`]: typed commands on a state, each executed exactly
//! once.
//!
//! Invariant: a replica has the state that the group acknowledged, or it does not serve.
//!
//! A replica only applies entries. The engine proposes them; see [`protocol`].
//!
//! # Layers
//! A module uses only the modules after it, which `tests/architecture/layers.rs` checks.
//!
//! | module | job |
//! |---|---|
//! | `listing` | decodes entries and snapshots without their types, for the command line |
//! | `replica` | applies entries, and tells the engine what to propose |
//! | `fingerprint` | compares values for the simulator, as replicas do |
//! | `copies` | rolls back a command that has panicked; keeps a standby, which must equal the state |
//! | `snapshot` | writes a snapshot only if it can be read, and reads one only if nothing is lost |
//! | `group` | the replicated metadata: versions, keys and the registry |
//! | `supervisor` | decides whether the replica may answer: comparisons, vetoes, skips and repairs |
//! | `any` | erases the type of the state, so that the layers above are compiled once |
//! | `outside` | rewrites the entry of a caller that is not a member, before it is proposed |
//! | `command` | encodes commands and responses; a command runs only if all of it is decoded |
//! | `entry` | the layouts of entries |
//! | `contract` | the traits that an application and an engine implement, and queries |
//!
//! Digests and the round-trip checks of values are in the crate `kontiki-values`.
//!
//! # Terms
//! - To *found* a group is to bootstrap it: the first leader replicates the initial state.
//! - A *check* is a log entry at which every replica computes a digest of its state. Each member
//!   then proposes its digest in a *report*.
//! - A *capture* is a pass over the whole state, for a snapshot or a digest.
//! - An *image* is the in-memory part of a snapshot: everything except the rows of the tables.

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
#[allow(missing_docs, reason = "only the engine uses these items")]
mod supervisor;

pub use contract::App;
pub use contract::query::{Queries, Query};
pub(crate) use entry::{firing_in, head_in};
pub use replica::runner::{Runner, View};

/// The interface between a [`Runner`] and the engine or the simulator.
pub mod protocol {
    pub use super::any::{AnyApp, AppType};
    pub use super::command::lists::ShapeLists;
    pub use super::command::response::{Response, decode_response};
    pub use super::command::{Prepared, Written, command_of, decode_command};
    pub use super::contract::host::Host;
    pub use super::contract::query::{AnyQuery, decode_value, encode_value};
    pub use super::entry::key::{KeyRefusal, is_valid_key};
    pub use super::entry::registration::{Directive, Registered, Registration};
    pub use super::entry::skip_vote::SkipVote;
    pub use super::entry::{
        Announcement, Control, Firing, FirstPart, Roster, admit_key, has_key, ids_in, is_command,
    };
    pub use super::group::registry::{Directives, Registry};
    pub use super::group::relays::Relays;
    pub use super::group::{Founding, Phase};
    pub use super::listing::{CommandNames, Listed, StateSink, list_state};
    pub use super::outside::{Stamp, rewrite_frame};
    pub use super::replica::duties::{Activation, is_active};
    pub use super::replica::fingerprint::Fingerprint;
    pub use super::replica::{AbortNote, Executed, Overview, Replica, Supervision};
    pub use super::snapshot::Image;
    pub use super::supervisor::Supervisor;
    pub use super::supervisor::confirmation::REPLY_TIME;
    pub use super::supervisor::duties::{Duty, Effect, EffectResult, Pause, Surroundings};
    pub use super::supervisor::evidence::Evidence;
    pub use super::supervisor::gate::{Claim, Closed, Held};
    pub use super::supervisor::standing::{Cause, Divergence, Remedy, Standing};
    pub use super::supervisor::veto::RejectReply;
    pub use crate::format::Format;
    pub use crate::panics::without_panic;
    pub use crate::source_reader::SourceReader;
    pub use crate::tables::database::{
        Change, Database, Direction, Saving, Store, StoreView, StoredRows, Use,
    };
    pub use crate::tables::rows::Blob;
    pub use crate::tables::stream::Incoming;
    pub use crate::timers::TimerSummary;
    pub use kontiki_values::digest::is_tagged;
}

#[cfg(test)]
mod tests;
