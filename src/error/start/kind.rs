//! The causes of a failed start, as values that a program can compare. Each kind calls for another
//! reaction, such as a retry, a correction of the settings, or the replacement of the member.
//!
//! Every [`StartError`] has a kind. Most variants imply theirs. For a variant that has only a
//! message, the advice at the end of that message decides (`textual.rs`), and the variant gives the
//! default.

use super::{StartError, textual};
use crate::error::Retry;

/// The cause of a [`StartError`]. Each kind calls for another reaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StartErrorKind {
    /// The settings are invalid. Correct them.
    Settings,
    /// The directory contains no log, although the settings require one.
    NoLog,
    /// Another process uses the directory. Retry when it has stopped.
    Locked,
    /// The directory belongs to another node or group. Correct the directory or the ids.
    WrongOwner,
    /// A newer version has written the directory. Run that version.
    NewerFormat,
    /// The log is damaged, and this node's vote or identity is lost. Replace the member.
    VoteLost,
    /// The log is damaged, and cannot be repaired or recovered from. Check the disk.
    Damaged,
    /// The state machine cannot catch up from this node's files. Replace the member.
    StateLost,
    /// The node has committed entries that its group has lost.
    Contradiction,
    /// The backup to restore is missing, damaged or of another kind.
    Backup,
    /// The directory cannot be used for another reason, such as a full disk or a permission.
    Storage,
    /// Another process listens on the node's address. Retry when it has stopped.
    AddressInUse,
    /// The node cannot listen on its address, or use the transport, for another reason.
    Transport,
    /// No member of the group to join answers. Retry.
    Unreachable,
    /// The group to join has another cluster id.
    WrongCluster,
    /// The group to join does not contain this node. Add it, and retry.
    NotMember,
    /// The group has removed this node. Its id can return only with `auto_join`.
    Removed,
    /// The directory is empty, but the group knows this member with a disk. Replace the member.
    DiskLost,
    /// The operating system cannot create a thread.
    Thread,
    /// The initial state of the [`App`](crate::App) cannot be encoded, or the stored state cannot
    /// be read.
    State,
}

impl StartErrorKind {
    pub(crate) fn error(self, message: impl ToString) -> StartError {
        StartError::Failed { kind: self, message: message.to_string() }
    }
}

impl StartError {
    /// Returns whether another start with the same settings may succeed: [`Retry::Later`] or
    /// [`Retry::Never`]. It may if the directory or the address is still in use, if no member has
    /// answered, or if this node has asked to join and was not admitted in time.
    pub fn retry(&self) -> Retry {
        use StartErrorKind::*;
        match self.kind() {
            Locked | AddressInUse | Unreachable => Retry::Later,
            NotMember | Removed | DiskLost if textual::has_asked(&self.to_string()) => Retry::Later,
            NotMember | Removed | DiskLost | Settings | NoLog | WrongOwner | NewerFormat
            | VoteLost | Damaged | StateLost | Contradiction | Backup | Storage | Transport
            | WrongCluster | Thread | State => Retry::Never,
        }
    }

    /// Returns the cause of this error. It is more precise than the variant.
    pub fn kind(&self) -> StartErrorKind {
        use StartErrorKind as Kind;
        match self {
            Self::Failed { kind, .. } => *kind,
            Self::Settings(message) => textual::kind_of(message).unwrap_or(Kind::Settings),
            Self::Storage(message) => textual::kind_of(message).unwrap_or(Kind::Storage),
            Self::Transport(message) => textual::kind_of(message).unwrap_or(Kind::Transport),
            Self::Join(message) => textual::kind_of(message).unwrap_or(Kind::Unreachable),
            Self::Config(_) => Kind::Settings,
            Self::Restore(_) => Kind::Damaged,
            Self::Snapshot { .. } | Self::StateLost { .. } => Kind::StateLost,
            Self::Contradiction(_) => Kind::Contradiction,
            Self::Thread(_) => Kind::Thread,
            Self::State(_) => Kind::State,
        }
    }
}
