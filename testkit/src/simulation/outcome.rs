//! The outcome of a call in a script.

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome<R> {
    /// The call has not ended yet.
    Pending,
    /// The call was executed, with this response.
    Executed(R),
    /// The call was not executed, and never will be.
    NotExecuted(Refused),
    /// The call may have been executed, or may be executed later.
    Unknown,
}

/// The reason why a call was not executed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refused {
    /// The node has not reached a leader in time, or is paused.
    Unavailable,
    /// Too many calls were pending.
    Overloaded,
    /// The command exceeds the limit of an entry, 8 MiB.
    TooLarge,
    /// The node is down.
    Stopped,
    /// The command needs a version that the group has not activated.
    Inactive,
    /// This running node cannot read the command.
    Unreadable(u64),
    /// These members run a release below the version to activate.
    Behind(Vec<u64>),
    /// The request is invalid or has failed, for this reason.
    Invalid(String),
}

impl<R> Outcome<R> {
    /// Returns the response.
    ///
    /// # Panics
    /// The outcome is not `Executed`.
    #[track_caller]
    pub fn response(self) -> R {
        match self.try_map(Err::<(), R>) {
            Err(response) => response,
            Ok(other) => panic!("the call has no response; its outcome is {other:?}"),
        }
    }

    pub(super) fn try_map<T, E>(
        self,
        map: impl FnOnce(R) -> Result<T, E>,
    ) -> Result<Outcome<T>, E> {
        Ok(match self {
            Self::Executed(response) => Outcome::Executed(map(response)?),
            Self::Pending => Outcome::Pending,
            Self::NotExecuted(reason) => Outcome::NotExecuted(reason),
            Self::Unknown => Outcome::Unknown,
        })
    }
}
