//! A failure that the simulation has found.

use std::fmt;

use super::service::Command;

#[derive(Clone)]
pub(super) struct Finding {
    pub(super) kind: FindingKind,
    pub(super) text: String,
    /// The command at which the failure showed.
    pub(super) command: Option<Command>,
    pub(super) cause: Option<Cause>,
}

/// Shrinking keeps the kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FindingKind {
    Difference,
    Panic,
    Invariant,
    /// A state machine has returned an error.
    Stop,
    /// A rule of Raft, of linearizability or of the `StateMachine` contract is violated.
    Rule,
    /// The faults leave no majority, or a member that refuses to run. A search accepts that.
    Unavailable,
}

/// The likely cause of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Clock,
    Chance,
    /// The same, seen only in the bytes of a snapshot.
    Encoding,
    Snapshot,
    /// The same, seen without a restart.
    DecodedCopy,
    SharedCopy,
    Migration,
    Version,
    Surroundings,
    EarlyCommand,
    NewDefault,
}

impl Finding {
    pub(super) fn new(kind: FindingKind, text: String) -> Self {
        Self { kind, text, command: None, cause: None }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        let Some(cause) = self.cause else { return Ok(()) };
        let cause = match cause {
            Cause::Clock => {
                "`apply` reads a clock; use `Context::time`, or put the time into the command"
            }
            Cause::Chance => {
                "the same commands give another result each time: `apply` depends on the order of a \
                 `HashMap` or `HashSet`, on a random number, or on a clock"
            }
            Cause::Encoding => {
                "the same commands give another snapshot each time; if only the order of a \
                 `HashMap` in it differs, tell the simulation what to `compare_by`"
            }
            Cause::Snapshot | Cause::DecodedCopy => {
                "the state was restored from a snapshot that lacks a part of it; look for \
                 `#[serde(skip)]`, or for a field that is not written or not read, such as the order of \
                 the free slots in a `Slab` or another arena"
            }
            Cause::SharedCopy => {
                "`cheap_copy` shares mutable data with the state, such as an `Arc<Mutex<_>>`; use \
                 persistent collections, or remove that method"
            }
            Cause::Migration => {
                "the snapshot of another release gives another state than the commands do; look for \
                 a renamed field, a wrong default, or a new field that `apply` fills without \
                 checking `Context::version`"
            }
            Cause::Version => {
                "the new release executes an old command differently; raise `App::VERSION`, and \
                 keep the old behaviour for the old `Context::version`"
            }
            Cause::EarlyCommand => {
                "a new command was executed before its version was active, so no node can be rolled \
                 back; return that version from `App::version_of`"
            }
            Cause::NewDefault => {
                "the new release writes the default of a new field, or another form of an old one; \
                 leave the default out with `skip_serializing_if`, or keep the old form"
            }
            Cause::Surroundings => {
                "the result depends on the first state of the node, on the size of a batch, or on \
                 something that nodes share, such as a `static`"
            }
        };
        write!(f, "\nlikely cause: {cause}")
    }
}
