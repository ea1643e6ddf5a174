//! Kontiki: build a service whose state is replicated with Raft, and that stays available when
//! nodes fail.
//!
//! You write a state, and a function that applies a command to it. Kontiki keeps a copy of the
//! state on every node of a *group* (a Raft cluster), and applies the same commands in the same
//! order to each copy. The log, the snapshots and the transport are included. Everything runs
//! inside your process, so there is no server to install.
//!
//! ```no_run
//! use kontiki::{App, Context, Node, Secret};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Counter {
//!     value: i64,
//! }
//!
//! impl App for Counter {
//!     type Command = i64;
//!     type Response = i64;
//!
//!     fn apply(&mut self, _: &Context, amount: i64) -> i64 {
//!         self.value = self.value.wrapping_add(amount);
//!         self.value
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // The same file on all machines, from: openssl rand -hex 32 > secret
//!     let secret = Secret::new(std::fs::read_to_string("secret")?)?;
//!     let node = Node::builder(1) // 2 and 3 on the other machines
//!         .members([(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")])
//!         .secret(&secret)
//!         .data_dir("data")
//!         .start(Counter::default())
//!         .await?;
//!     println!("{}", node.execute(42).await?);
//!     println!("{}", node.read(|counter| counter.value).await?);
//!     Err(node.stopped().await.into()) // keeps running: the others need it for their majority
//! }
//! ```
//!
//! # Rules for your service
//!
//! - **[`App::apply`] must be deterministic.** Its effect and its response may depend only on the
//!   state, the command and the [`Context`]. If it uses the machine's clock, random numbers, I/O or
//!   the iteration order of a `HashMap`, the nodes get different states. Let the caller put these
//!   values into the command instead.
//! - **A data directory belongs to one node permanently.** If a node loses its directory, add a
//!   node with a new id, or let [`rejoin`](Builder::rejoin) do that for you. If you restore a
//!   directory from a copy, start its node once with [`rolled_back`](Builder::rolled_back).
//! - **Protect the peer port.** The nodes trust the network between them, unless you give them a
//!   shared [secret](Builder::secret) or [certificates](Builder::tls).
//!
//! # Guarantees
//!
//! - **Exactly once.** You can call [`Node::execute`] on any node. The call retries automatically
//!   when the leader changes, and its command still takes effect only once. A second call is a
//!   second command: if your clients repeat requests, let them send a key for
//!   [`Node::execute_with_key`].
//! - **In order.** [`Node::execute_many`] and [`Node::execute_stream`] keep the order of their commands.
//! - **Durable.** Once `execute` has returned a response, the effect survives a crash of all nodes,
//!   and the loss of the disks of a [minority](Builder::never_found).
//! - **Linearizable reads.** [`Node::read`] sees the effect of every command that completed on any
//!   node before the read began.
//! - **Available with a majority.** Three nodes tolerate the loss of one, and five nodes the loss
//!   of two. Without a majority, calls fail, but no acknowledged command is lost.
//! - **Three outcomes.** [`Node::execute`] returns within the [call timeout](Builder::call_timeout).
//!   If it fails, [`ExecuteError`] says whether the command was executed, was not executed, or has
//!   an unknown outcome. Its method [`retry`](ExecuteError::retry) says whether to repeat the call.
//!
//! Kontiki also checks your service. The nodes compare digests of their states, and a node that
//! differs from the group stops serving and reports where it differs. A node also stops at a command
//! that its release cannot decode, and refuses a value that decoding would change. The comparison
//! takes time and misses some differences, so it does not replace the first rule above. The page
//! `docs/learn/guarantees.md` in the repository lists the exceptions, and the fault model.
//!
//! # What happens to a command
//!
//! ```text
//!   execute ──▶ the leader ──▶ the logs of a majority ──▶ App::apply on every node
//!      ▲         orders it       make it durable                  │
//!      └───────────────────────── response ───────────────────────┘
//! ```
//!
//! 1. The node encodes the command with serde and forwards it to the leader.
//! 2. The leader appends the command to its log and replicates it to the other nodes. When a
//!    majority has synced it to disk, the command is *committed*: no later leader can undo it.
//! 3. Every node applies the committed commands in log order, one at a time. The node that you
//!    called returns the response.
//! 4. When its log has grown, a node automatically writes its state to a *snapshot* and compacts
//!    the log. After a restart, it loads the snapshot and applies the remaining entries again.
//!
//! # Write an `App`
//!
//! - **State**: use types that serde reads back as it has written them. Kontiki refuses a value that
//!   would lose data; `docs/embed/values.md` in the repository has the rules, and
//!   [`codec::Encoding`] the formats. The state is kept in memory, except for its [`Tables`].
//! - **Errors**: to report an error of your service, such as "this job does not exist", use a
//!   `Result` or an `Option` as the [response](App::Response). An error of `execute` itself means
//!   that Kontiki could not execute the command, or could not return its response.
//! - **Time**: [`Context::time`] is the same on all nodes, and never goes back. It is not the time
//!   of day. With [`Timers`], a command can schedule another command.
//! - **Bad commands**: if `apply` panics on a command, the group normally undoes the command, and
//!   its caller gets [`NotExecuted::Rejected`]. If the command has succeeded on another member, it
//!   can count as executed instead; see `docs/embed/panics.md`. Return an error as the response for
//!   invalid input that you expect.
//! - **Upgrades**: your next release may add variants, and fields that have a default. If it
//!   changes what `apply` does, it needs a new [`VERSION`](App::VERSION), which you
//!   [activate](Node::activate_version) once all members run that release.
//!
//! # Run a group
//!
//! - **Start**: give the same [`members`](Builder::members) to all nodes of a new group, which they
//!   then *found* (bootstrap). A node without members forms a group of one, which suits development
//!   and tests.
//! - **Restart**: start the node with the same directory. The other nodes keep serving meanwhile,
//!   if they are a majority.
//! - **Add and remove nodes**: let new nodes [ask to join](Builder::auto_join), and let old nodes
//!   [leave](machine::Handle::leave). You can also change the [`membership`] yourself.
//! - **Run a task on the leader only**, such as a periodic job: use
//!   [`while_leader`](machine::Handle::while_leader). Send its fencing token with every write to
//!   another system, so that the other system can reject a former leader.
//! - **React to the state**: [`Node::wait_for`] returns when the state satisfies a condition. An
//!   [`outbox`] delivers every change to another system.
//! - **Observe**: [`status`](machine::Handle::status) shows the role, the log and the peers, and
//!   [`metrics`](machine::Handle::metrics) returns text for Prometheus. Events go to `tracing`.
//! - **Back up**: call [`backup`](machine::Handle::backup), and restore with
//!   [`found_from_backup`](Builder::found_from_backup).
//! - **Notice failures**: a node stops by itself, for example when its disk fails or it is removed
//!   from the group. [`stopped`](machine::Handle::stopped) waits for that and returns the reason.
//! - **Stop**: call [`shutdown`](Node::shutdown). A leader transfers its leadership first.
//!
//! Most of these methods are on [`machine::Handle`], to which a [`Node`] dereferences.
//!
//! # Run many groups
//!
//! One leader orders all commands of a group, which limits the group's throughput. To scale
//! further, split the state into shards, and run one group for each shard. A [`Host`] runs replicas
//! of thousands of groups in one process, with one shared log and one set of connections. Idle
//! groups sleep (quiescence), and send no heartbeats. [`Builder::start_host`] starts a host. With a
//! [`Placement`], the hosts replace lost replicas and balance the replicas among themselves.
//!
//! # Call from another process
//!
//! A [`Caller`] is a client of a group. It is not a member, and stores no log. It executes commands
//! exactly once, and reads the state with a [`Query`].
//!
//! # Test your service
//!
//! `apply` is a plain function, so a unit test can call it with `&Context::default()`. To test with
//! failures, add the crate `kontiki-testkit` as a dev-dependency:
//!
//! - `kontiki_testkit::simulation` runs your `App` on a simulated group, in virtual time. You can
//!   script crashes and partitions, or let it search for a failure and shrink that to a short test.
//! - `kontiki_testkit::nodes` starts real nodes in memory, to test code that calls a [`Node`].
//!
//! The page `docs/test/choose.md` compares all ways to test.
//!
//! # Large states
//!
//! Commands wait while the state of an `App` is encoded for a snapshot, unless the `App` has a
//! [standby](App::STANDBY) or a [cheap copy](App::cheap_copy) for another thread to encode. If the state
//! does not fit into memory, keep its rows in [`Tables`], which are stored on disk.
//!
//! To keep the state in a database of your own, such as SQLite, implement
//! [`machine::StateMachine`]. The module [`sessions`] adds exactly-once commands to a state machine.
//! To bring your own log or transport, use [`Builder::log`] or [`Builder::transport`].
//!
//! # Features
//!
//! All features are on by default.
//!
//! | feature | provides |
//! |---|---|
//! | `wal` | the built-in log |
//! | `tables` | the database that stores [`Tables`] on disk; includes `wal` |
//! | `grpc-plaintext` | the built-in transport, without certificates and shared secrets |
//! | `grpc`, `tls` | the built-in transport, with certificates and shared secrets |
//!
//! [`Host`] and [`Caller`] need `wal` and `grpc-plaintext`. For a faster build, turn the default
//! features off and name only these two. With [your own transport](Builder::transport), `Node::builder`
//! needs only `wal`. With [your own log](Builder::log) it still needs `wal`, for the snapshot files.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
// Only a build with both built-in parts uses all private items.
#![cfg_attr(not(all(feature = "wal", feature = "grpc-plaintext")), allow(dead_code))]

#[cfg(feature = "wal")]
mod aborts;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
mod admin;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
mod admission;
mod app;
mod clock;
#[cfg(feature = "wal")]
mod database;
mod engine;
mod error;
mod handle;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub mod host;
pub mod machine;
pub mod outbox;
mod peers;
#[cfg(feature = "wal")]
pub mod replay;
#[cfg(feature = "wal")]
mod saved;
#[cfg(feature = "wal")]
mod scrub;
#[cfg(feature = "wal")]
mod start;
pub mod status;
mod sync;
pub mod tables;

pub use app::{Changes, Node};
pub use engine::reads::Consistency;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub use error::query::QueryError;
pub use error::{
    ActivateError, Error, ExecuteError, NotExecuted, ReadError, ReplicaDown, Retry, StartError,
    StartErrorKind, StopReason,
};
pub use handle::backup::BackupError;
pub use handle::sessions;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub use host::{Caller, Host, HostError, Placement};
pub use kontiki_core::{GroupId, Index, NodeId, Term};
pub use kontiki_driver::sessions::{Clocks, Context};
pub use kontiki_driver::tables::{Table, Tables};
pub use kontiki_driver::{App, Deadline, Queries, Query, Rejected, TimerId, Timers, codec, trace};
pub use outbox::Outbox;
#[cfg(feature = "wal")]
pub use start::{Builder, JoinAs};

pub use kontiki_core;
#[cfg(feature = "grpc-plaintext")]
pub use kontiki_grpc::{self, CallerLimits, PeerPort};
#[cfg(feature = "tls")]
pub use kontiki_grpc::{PeerTls, Secret, SecretError};
#[cfg(feature = "wal")]
pub use kontiki_storage;

/// Items for the store. Other programs should not use them.
#[doc(hidden)]
pub mod internal {
    #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
    pub mod admin {
        pub use crate::admin::*;
    }
    pub use crate::handle::metrics;

    /// Returns a handle that can write any bytes into the log of an app, as a test of faults does.
    pub fn bytes_handle<A>(
        node: &crate::Node<A>,
    ) -> crate::machine::Handle<crate::sessions::Answer> {
        node.taking()
    }
    #[cfg(feature = "wal")]
    pub use crate::{aborts::Aborts, aborts::Named, replay::files::Files, start::OWN_LOG_FOLDER};
    pub use kontiki_driver::protocol::{
        CommandNames, Control, Firing, Listed, SkipVote, StateSink, list_state,
    };
}

/// The members of a group, and how to change them.
#[doc(alias("ConfChange", "reconfiguration"))]
pub mod membership {
    pub use crate::error::{ChangeMembershipError, TransferLeadershipError};
    pub use crate::status::{Members, MembersWatch};
    pub use kontiki_core::{
        AfterLeaving, Change, ChangeError, ChangeSet, Member, MemberState, Membership, NewMember,
    };
}

/// The interfaces for your own log store and snapshot store.
#[doc(alias("RaftLogStorage", "WAL"))]
pub mod storage {
    #[cfg(feature = "wal")]
    pub use crate::start::RecoverableLog;
    pub use kontiki_core::{
        Contradiction, Entries, HardState, Knowledge, LogPosition, LogReader, LogStore,
        RepairTarget, Saved, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore,
        TermRuns, Write,
    };
}

/// The interface for your own transport.
pub mod transport {
    pub use crate::peers::{
        AdmittedPeer, Answerer, AskError, Asking, Endpoint, Notice, OutgoingSnapshot, PeerRefused,
        Peers, QUESTION_BYTES_MAX,
    };
    pub use kontiki_core::{Incarnation, Transport};
}
