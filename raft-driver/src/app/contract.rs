//! The replicated state machine interface that an application implements: [`App`], and its
//! [queries](query). The trait in [`host`] is the part that an engine implements.
//!
//! `App::apply` must be deterministic, and a state that is decoded from its serde encoding must
//! behave like the original. A replica that differs from its group stops serving, and a command
//! that panics is rejected. A release that executes a command differently needs a new
//! `App::VERSION`.

pub(super) mod host;
pub(super) mod query;

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::sessions::Context;
use crate::tables::{Prefetch, Tables};
use crate::timers::Timers;
use kontiki_values::codec::Encoding;
use query::Queries;

/// The state of a replicated service, and the effect of each command on it.
///
/// Every node has a copy of the state in memory and executes the same commands in the same order.
/// Snapshots hold the state as serde encodes it, and a state decoded from them must behave like the
/// original, which an arena such as `Slab` does not. Data that exceeds the memory belongs in
/// [tables](Self::disk_tables).
///
/// Each command, response and snapshot is decoded once, and compared with the original in serde's
/// data model. A command that would lose data is refused. Such a response is replaced by an
/// error, and such a state gets no snapshot, so the node keeps its log. A float that its own parser
/// rounds in the last digits passes, but replicas do not compare its field.
///
/// A later release may add fields with `#[serde(default)]`, and enum variants. A default that is not
/// zero or empty also needs `skip_serializing_if`, or the previous release refuses the value. A release that
/// executes a command differently needs a new [`VERSION`](Self::VERSION).
#[doc(alias("FSM", "state machine", "RSM"))]
pub trait App: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The version of this release, from 1 on. Raise it when `apply` changes, or when a field is
    /// removed or renamed.
    ///
    /// A group has one active version: that of the members that founded (bootstrapped) it, until it
    /// activates another one. `apply` must behave like the release of [`Context::version`], because
    /// it also executes the commands of that release again after a restart. A node below the active
    /// version stops.
    #[doc(alias("rolling upgrade", "cluster version"))]
    const VERSION: u32 = 1;

    /// The encoding of new commands, responses and snapshots. Any release may change it.
    const ENCODING: Encoding = Encoding::MessagePack;

    /// Set this if every command and every read takes only microseconds. Commands are then mostly
    /// executed on the engine's thread, which saves two thread switches for each batch.
    ///
    /// A slow command or read then delays heartbeats, and can cause an election. So can a command
    /// that panics in a large state. No data is at risk.
    const IS_QUICK: bool = false;

    /// Set this to keep a second copy of the state, so that commands do not wait for snapshots and
    /// comparisons. That *standby* repeats each command on another thread, and pauses while it is
    /// encoded. It costs the memory of another state, and twice the time in [`apply`](Self::apply).
    ///
    /// The standby is decoded from the first copy, so a field that serde skips has its default in
    /// it. The two take turns at serving. If they differ, the node stops serving, and saves
    /// neither. Commands still wait while one that has panicked is undone. That needs a state that
    /// survives encoding and decoding unchanged; otherwise the node stops.
    ///
    /// This has no effect with a [cheap copy](Self::cheap_copy) or with [tables](Self::disk_tables).
    /// Any release may change it.
    #[doc(alias = "shadow copy")]
    const STANDBY: bool = false;

    /// The [queries](query::Query) that other processes may ask. None by default.
    const QUERIES: Queries<Self> = &[];

    /// The time for which the group remembers the idempotency key of a command, by its
    /// [clock](Context::time). During that time, a retry with `execute_with_key` gets the first
    /// response. Ten minutes by default.
    #[doc(alias("idempotency", "deduplication", "TTL"))]
    const KEY_RETENTION: Duration = Duration::from_secs(600);

    /// The memory for those keys, on each node. A key counts as its own size, that of its response, and
    /// 128 bytes. At the limit, the node refuses commands with new keys; those in flight may exceed it.
    /// 32 MiB by default. `Builder::key_memory_bytes` overrides this.
    const KEY_MEMORY_BYTES: u64 = 32 << 20;

    /// A function that names the rows of the [tables](Self::disk_tables) that a command will need.
    /// If the disk is slow, the node reads the rows for a batch of commands in parallel, with up to
    /// 16 further threads in the process. None by default.
    ///
    /// This is only a hint: one that is wrong, or panics, changes no result, and any release may change it.
    /// The hint costs a second decoding of each command, and a second lookup of each row. It is not used for the
    /// replay after a start, nor with `panic = "abort"`.
    ///
    /// ```
    /// # use kontiki_driver::tables::{Prefetch, Table};
    /// # const SIZES: Table<String, u64> = Table::new("sizes");
    /// # type Command = (String, u64);
    /// const PREFETCH: Option<fn(&Command, &mut Prefetch)> = Some(|(name, _), rows| rows.add(SIZES, name));
    /// ```
    #[doc(alias = "read-ahead")]
    const PREFETCH: Option<fn(&Self::Command, &mut Prefetch)> = None;

    /// A command, which changes the state. A recursive type must limit its depth when it is
    /// decoded: a stack overflow cannot be caught, and would end the process on every node.
    type Command: Serialize + DeserializeOwned;
    /// The response to the caller. A failure that the caller should know of, such as "the account
    /// has too little money", belongs here: use a `Result`.
    type Response: Serialize + DeserializeOwned;

    /// Executes a command. The effect and the response must depend only on the state and the
    /// arguments: no clock but that of `context`, no randomness, no I/O, no order of a `HashMap`.
    /// A node on which they differ from the group's is taken out of service.
    ///
    /// # Panics
    /// A panic rejects the command, also for later releases that would not panic. Run the same
    /// build on all nodes, because integer overflow panics only in debug builds. With
    /// `panic = "abort"`, a panic cannot be caught and ends the process on every node, until an operator
    /// runs `kontiki debug skip`.
    ///
    /// A node undoes the command by repeating the earlier ones on a copy of the state. It stops if that
    /// copy responds differently.
    ///
    /// # Tracing
    /// With the level `debug` for the target `kontiki::apply`, this method runs in a span with the index.
    fn apply(&mut self, context: &Context, command: Self::Command) -> Self::Response;

    /// Returns the first [version](Self::VERSION) that knows this command. The command is refused
    /// until the group has activated that version, so that the nodes can still be rolled back.
    /// Returns 1 by default.
    fn version_of(command: &Self::Command) -> u32 {
        let _ = command;
        1
    }

    /// Returns whether this response uses up the idempotency key of its command. True by default.
    ///
    /// Return false for a response that means "retry later", such as that of a full outbox. The group
    /// then does not remember the key, and executes a retry anew. So the command must have changed
    /// nothing. As with an error, another call with the key may still be executed.
    ///
    /// This function is part of [`apply`](Self::apply), and has the same rules. In a service that runs
    /// already, a new result needs a new [`VERSION`](Self::VERSION), and holds only from that
    /// [`Context::version`] on.
    #[doc(alias("idempotency", "transient"))]
    fn uses_key(context: &Context, response: &Self::Response) -> bool {
        let _ = (context, response);
        true
    }

    /// Returns a copy of the state that shares nearly all of its memory with it, such as the clone
    /// of a persistent collection. Another thread then encodes the copy for snapshots and compares
    /// it with the other replicas. Without a copy or a [standby](Self::STANDBY), commands wait meanwhile.
    ///
    /// One copy is kept at all times, to undo a command that panics. A copy must never change with the
    /// state, as the clone of an `Arc<Mutex<_>>` does.
    #[doc(alias("copy-on-write", "COW"))]
    fn cheap_copy(&self) -> Option<Self> {
        None
    }

    /// Returns the [`Timers`] in the state, whose commands the group executes when they are due.
    /// Returns `None` by default. This method must not change the state.
    fn timers(&mut self) -> Option<&mut Timers<Self::Command>> {
        None
    }

    /// Returns the [`Tables`] in the state, whose rows stay on disk. Returns `None` by default. This
    /// method must not change the state. [`IS_QUICK`](Self::IS_QUICK) has no effect with tables.
    fn disk_tables(&mut self) -> Option<&mut Tables> {
        None
    }
}

/// An app without a state, for the root of hosts that have nothing to share.
impl App for () {
    const IS_QUICK: bool = true;

    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {}
}
