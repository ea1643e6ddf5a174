//! The errors of a node's start: invalid settings, an unusable directory or address, a group that
//! cannot be joined, or a state that the log does not continue.
//!
//! Each message says what to do. A program should decide by [`StartError::kind`], and not by the
//! variant, because the variants that have only a message each stand for many causes.

mod kind;
mod textual;

use kontiki_core::{ConfigError, Contradiction, Index, RestoreError};
use kontiki_driver::codec::CodecError;

pub use kind::StartErrorKind;
#[cfg(feature = "wal")]
pub(crate) use textual::advice;

/// The reason why a node cannot start. [`kind`](Self::kind) tells the causes apart.
///
/// Matching on `Storage`, `Transport` and `Join` is deprecated, because each stands for many causes.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting of the core is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The settings are invalid or contradict each other.
    #[error("{0}")]
    Settings(String),
    /// The recovered state is inconsistent.
    #[error(transparent)]
    Restore(RestoreError),
    /// The log cannot be opened or created.
    #[error("{0}")]
    Storage(String),
    /// The node cannot bind its address, or cannot use the transport.
    #[error("{0}")]
    Transport(String),
    /// The group to join does not answer, or does not contain this node.
    #[error("{0}")]
    Join(String),
    /// The log needs a snapshot that is missing or damaged.
    #[error(
        "the state machine has applied index {applied}, but the log begins after index {base}; the \
         entries in between are in a snapshot {reason}; if the file is lost, restore it, or \
         replace this node with a new member, which receives the state from the others"
    )]
    Snapshot {
        /// The applied index of the state machine.
        applied: Index,
        /// The index after which the log begins.
        base: Index,
        /// The problem with the snapshot.
        reason: String,
    },
    /// The state machine has lost entries that the log no longer has. Nothing was changed.
    #[error(
        "the state machine has applied index {applied}, but the log begins after index {base}, so \
         the state has been lost; restore it, or replace this node with a new member, which \
         receives the state from the others"
    )]
    StateLost {
        /// The applied index of the state machine.
        applied: Index,
        /// The index after which the log begins.
        base: Index,
    },
    /// The node has committed entries that its group has lost. Nothing was changed.
    #[error("{0}")]
    Contradiction(Contradiction),
    /// The operating system cannot create a thread.
    #[error("cannot start a thread")]
    Thread(#[source] std::io::Error),
    /// Serde cannot serialize the initial state of the [`App`](crate::App).
    #[error("the state cannot be encoded, so no snapshot could be taken")]
    State(#[source] CodecError),
    /// The node cannot use its directory or its address, or cannot join its group.
    #[error("{message}")]
    #[non_exhaustive]
    Failed {
        /// The cause.
        kind: StartErrorKind,
        /// The details, and what to do.
        message: String,
    },
}

impl From<RestoreError> for StartError {
    fn from(error: RestoreError) -> Self {
        match error {
            RestoreError::Config(error) => Self::Config(error),
            error => Self::Restore(error),
        }
    }
}
