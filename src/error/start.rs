//! The error of a node's start: invalid settings, an unusable directory or address, a group that
//! cannot be joined, or a state that the log does not continue.
//!
//! A program decides by the [kind](StartErrorKind). The message says what to do.

use std::{error, fmt, io};

use kontiki_core::{ConfigError, Contradiction, Index, RestoreError};
use kontiki_driver::codec::CodecError;

use super::{Retry, write_with_causes};

/// The reason why a node cannot start. [`kind`](Self::kind) tells the causes apart.
///
/// `Debug` prints a sentence with all causes, so `main` may return this error, also in a `Box`.
pub struct StartError {
    kind: StartErrorKind,
    retry: Retry,
    message: String,
    source: Option<Box<dyn error::Error + Send + Sync>>,
}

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
        StartError::new(self, message.to_string())
    }
}

impl StartError {
    /// Creates an error, for example in the function that starts the replicas of a host.
    pub fn new(kind: StartErrorKind, message: impl Into<String>) -> Self {
        use StartErrorKind::{AddressInUse, Locked, Unreachable};
        let retry = if matches!(kind, Locked | AddressInUse | Unreachable) {
            Retry::Later
        } else {
            Retry::Never
        };
        Self { kind, retry, message: message.into(), source: None }
    }

    /// Returns the cause of this error.
    pub fn kind(&self) -> StartErrorKind {
        self.kind
    }

    /// Returns whether another start with the same settings may succeed: [`Retry::Later`] or
    /// [`Retry::Never`]. It may if the directory or the address is still in use, if no member has
    /// answered, or if this node has asked to join and was not admitted in time.
    pub fn retry(&self) -> Retry {
        self.retry
    }

    /// Marks the error of a request to join, which the group may grant later.
    pub(crate) fn for_now(self) -> Self {
        Self { retry: Retry::Later, ..self }
    }

    pub(crate) fn settings(message: String) -> Self {
        Self::new(StartErrorKind::Settings, message)
    }

    pub(crate) fn thread(cause: io::Error) -> Self {
        Self {
            source: Some(cause.into()),
            ..Self::new(StartErrorKind::Thread, "cannot start a thread")
        }
    }

    pub(crate) fn state(cause: CodecError) -> Self {
        let message = "the state cannot be encoded, so no snapshot could be taken";
        Self { source: Some(cause.into()), ..Self::new(StartErrorKind::State, message) }
    }

    /// Describes a log that needs a snapshot which is missing or damaged.
    pub(crate) fn snapshot(applied: Index, base: Index, reason: &str) -> Self {
        StartErrorKind::StateLost.error(format!(
            "the state machine has applied index {applied}, but the log begins after index {base}; the \
             entries in between are in a snapshot {reason}; if the file is lost, restore it, or \
             replace this node with a new member, which receives the state from the others"
        ))
    }

    /// Describes a state machine that has lost entries which the log no longer has.
    pub(crate) fn state_lost(applied: Index, base: Index) -> Self {
        StartErrorKind::StateLost.error(format!(
            "the state machine has applied index {applied}, but the log begins after index {base}, so \
             the state has been lost; restore it, or replace this node with a new member, which \
             receives the state from the others"
        ))
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_with_causes(self, f)
    }
}

impl error::Error for StartError {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        Some(self.source.as_deref()?)
    }
}

impl From<ConfigError> for StartError {
    fn from(error: ConfigError) -> Self {
        StartErrorKind::Settings.error(error)
    }
}

impl From<Contradiction> for StartError {
    fn from(contradiction: Contradiction) -> Self {
        StartErrorKind::Contradiction.error(contradiction)
    }
}

impl From<RestoreError> for StartError {
    fn from(error: RestoreError) -> Self {
        match error {
            RestoreError::Config(error) => error.into(),
            RestoreError::Contradiction(contradiction) => contradiction.into(),
            error => StartErrorKind::Damaged.error(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn main_prints_a_boxed_error_as_a_sentence_with_its_cause() {
        let cause = io::Error::other("too many threads");
        let error: Box<dyn error::Error> = StartError::thread(cause).into();
        assert_eq!(format!("{error:?}"), "cannot start a thread: too many threads");
    }
}
