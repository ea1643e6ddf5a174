//! Kontiki: build a service whose state is replicated with Raft, and that stays available when
//! nodes fail.
//!
//! You write the state and the effect of each command on it. Kontiki keeps a copy on every node of
//! a group, executes the commands in the same order everywhere, and elects the leader that puts
//! them in order. Everything runs inside your process: there is no server to install.
//!
//! ```no_run
//! use kontiki::{App, Context, Node};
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
//! async fn main() -> Result<(), kontiki::Error> {
//!     let node = Node::builder(1) // 2 and 3 on the other machines
//!         .members([(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")])
//!         .data_dir("data")
//!         .start(Counter::default())
//!         .await?;
//!     println!("{}", node.execute(42).await?);
//!     println!("{}", node.read(|counter| counter.value).await?);
//!     node.shutdown().await;
//!     Ok(())
//! }
//! ```
//!
//! # The contract
//!
//! Kontiki promises:
//!
//! - **Exactly once.** [`Node::execute`] executes a command once, on all nodes, at the same place
//!   in the order of all commands. It works on any node, and retries automatically when the leader
//!   changes. A second call is a second command: if your clients repeat requests, let them send an
//!   id, and let `apply` ignore an id that it knows.
//! - **Durable.** Once `execute` has returned, the effect survives crashes of all nodes, and the
//!   loss of any minority of their disks.
//! - **Linearizable reads.** [`Node::read`] sees the effect of every command that was executed
//!   anywhere before the read began.
//! - **Available with a majority.** Three nodes tolerate the loss of one, five the loss of two.
//!   Without a majority, calls fail and nothing is lost.
//! - **Three outcomes.** [`Node::execute`] ends within the [call timeout](Builder::call_timeout), and
//!   [`ExecuteError`] says whether the command was executed, was not executed, or may have been.
//! - **Right, or refusing.** The nodes compare their states. One that differs from the group, or
//!   whose release cannot read a command, does not serve and says why. A value is refused if
//!   decoding would change what its `Serialize` has written.
//!
//! A diverged node can still answer in these cases, and in no others:
//!
//! - The next comparison is not finished yet. That takes up to 15 seconds, and longer if the state
//!   exceeds a few hundred megabytes, or if the other voters do not report. An idle group is not
//!   compared before its next command or start.
//! - The node has just started, and no majority has answered within two seconds plus three times
//!   the time of a digest. A [stale](Consistency::Stale) read does not wait for that at all.
//! - A majority of the voters has made the same mistake, or the node is the only voter.
//! - The digests do not cover the difference: the order of a map or set, any order in a response, a
//!   field that serde skips or that a node has nowhere, the structure beyond 1,024 fields, or the
//!   arrangement of a set or a wrapped list between releases whose fields differ.
//! - A member still runs a release of Kontiki before format 3, whose digests miss more orders.
//!
//! You have to keep these rules:
//!
//! - **[`App::apply`] is deterministic.** The effect and the response depend only on the state, the
//!   command and the [`Context`]. Do not use the clock of the machine, randomness, I/O, or the
//!   order of a `HashMap` in it: nodes would get different states. Pass such values in the command.
//! - **A data directory belongs to one node permanently.** Never give the id of a lost node to
//!   another one: add a new node with a new id instead. After you have put the directory back from
//!   a copy, start the node as [`rolled_back`](Builder::rolled_back).
//! - **The network between the nodes is trusted**, unless they share a [secret](Builder::secret) or
//!   have [certificates](Builder::tls).
//!
//! # What happens to a command
//!
//! ```text
//!   execute ──▶ the leader ──▶ the logs of a majority ──▶ App::apply on every node
//!      ▲         orders it       make it durable                  │
//!      └───────────────────────── response ───────────────────────┘
//! ```
//!
//! 1. The node encodes the command with serde and sends it to the leader.
//! 2. The leader appends it to its log and sends it to the other nodes. When a majority of them has
//!    written it to disk, it is *committed*: no later leader can undo it.
//! 3. Every node applies the committed commands in the order of the log, one at a time, and the
//!    node that was called returns the response.
//! 4. Now and then a node writes its state to a *snapshot* and removes the log before it. After a
//!    restart it loads the snapshot and applies the rest of the log. You do nothing for this.
//!
//! # Write an `App`
//!
//! - **State**: any type that serde can serialize and deserialize; see [`codec::Encoding`]. It lives
//!   in memory, except for its [`Tables`].
//! - **Failures are responses.** For "this job does not exist", return a `Result` or an `Option` as
//!   the [response](App::Response); an error of `execute` is a failure of the
//!   group, and says whether the command was executed.
//! - **Time**: [`Context::time`] is a clock that all nodes agree on and that never goes back. With
//!   [`Timers`], a command schedules another one.
//! - **Bad commands are rejected.** A command that cannot be decoded, or on which `apply` panics,
//!   changes nothing on any node, and its caller gets [`NotExecuted::Rejected`].
//! - **The next release** may add fields and variants. If it changes `apply`, it needs a new
//!   [`VERSION`](App::VERSION), which the group [activates](Node::activate_version).
//!
//! # Run a group
//!
//! - **Start**: give all founders the same [`members`](Builder::members). Without members, a node
//!   is a group of its own, which suits development and tests.
//! - **Restart**: start the node with the same directory. Calls on the other nodes continue.
//! - **Grow, shrink, replace**: let new nodes [ask to join](Builder::auto_join), and old ones
//!   [leave](machine::Handle::leave). Or change the [`membership`] yourself.
//! - **Act on the leader only**, for example to run a periodic job: use
//!   [`while_leader`](machine::Handle::while_leader), and send its fencing token along with
//!   everything done outside of the group. [`Node::wait_for`] waits for the state.
//! - **Observe**: [`status`](machine::Handle::status) shows the role, the log and the peers, and
//!   [`metrics`](machine::Handle::metrics) has them for Prometheus. Events are logged with `tracing`.
//! - **Back up** with [`backup`](machine::Handle::backup), and restore with [`found_from_backup`](Builder::found_from_backup).
//! - **Notice failures**: a node stops by itself when its disk fails or it was removed.
//!   [`stopped`](machine::Handle::stopped) returns the reason.
//! - **Stop**: [`shutdown`](Node::shutdown) hands leadership over first.
//!
//! Most of these methods are on [`machine::Handle`], to which a [`Node`] dereferences.
//!
//! # Run many groups
//!
//! One leader orders all commands of a group. To scale beyond it, give each shard a group of its
//! own. A [`Host`] runs thousands of groups in one process, on one log and one set of connections,
//! and its idle groups sleep. [`Builder::start_host`] starts one. With a [`Placement`], the hosts
//! rebuild lost replicas and stay balanced.
//!
//! # Call from another process
//!
//! A [`Caller`] has neither a log nor a vote. It executes commands exactly once, and reads with a
//! [`Query`].
//!
//! # Test your service
//!
//! `apply` is a plain function: call it with `&Context::default()`. For failures, add the test kit,
//! the crate `kontiki-testkit`, as a dev-dependency:
//!
//! - `kontiki_testkit::simulation` runs your `App` on a simulated group, in virtual time. Script
//!   crashes and partitions, or let it search for a failure and shrink it to a short test.
//! - `kontiki_testkit::nodes` starts real nodes in memory, to test the code that calls a [`Node`].
//!
//! # A state that does not fit
//!
//! Commands wait while the state of an `App` is encoded for a snapshot, unless it offers a
//! [cheap copy](App::cheap_copy). Rows in [`Tables`] stay on disk, and need neither.
//! For a state in a database such as SQLite, implement
//! [`machine::StateMachine`]; [`sessions`] gives it commands that are executed
//! exactly once. [`machine::start`] also takes a log store and a transport of your own.
//!
//! # Features
//!
//! `wal` is the log that ships, `tables` the database of [`Tables`], and `grpc` the transport, which
//! includes `tls`. All are on by default.
//! For a faster build without certificates, turn the defaults off, and name `wal` and `grpc-plaintext`.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod app;
mod clock;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
mod database;
mod engine;
mod error;
mod former_names;
mod handle;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub mod host;
pub mod machine;
mod peers;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
mod start;
pub mod status;
mod sync;
pub mod tables;

pub use app::{Changes, Node};
pub use engine::reads::Consistency;
pub use error::{
    ActivateError, Error, ExecuteError, NotExecuted, ReadError, ReplicaDown, StartError,
    StartErrorKind, StopReason,
};
pub use former_names::*;
pub use handle::backup::BackupError;
pub use handle::sessions;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub use host::{Caller, Host, HostError, Placement};
pub use kontiki_core::{GroupId, Index, NodeId, Term};
pub use kontiki_driver::sessions::Context;
pub use kontiki_driver::tables::{Table, Tables};
pub use kontiki_driver::{App, Queries, Query, Rejected, TimerId, Timers, codec, trace};
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub use start::{Builder, JoinAs};
// Former names too. They stay here, because `tests/releases/check-api` does not follow globs.
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
#[doc(hidden)]
pub use internal::admin;
#[doc(hidden)]
pub use {internal::metrics, transport::Peers};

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
    pub use crate::handle::metrics;
    #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
    pub use crate::start::admin;
}

/// The members of a group, and how to change them.
pub mod membership {
    pub use crate::error::{ChangeMembershipError, TransferLeadershipError};
    pub use crate::status::{Members, MembersWatch};
    pub use kontiki_core::{
        AfterLeaving, Change, ChangeError, ChangeSet, Member, MemberState, Membership, NewMember,
    };
}

/// The interfaces for your own log store and snapshot store.
pub mod storage {
    pub use kontiki_core::{
        Contradiction, Entries, HardState, Knowledge, LogPosition, LogReader, LogStore,
        RepairTarget, Saved, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore,
        TermRuns, Write,
    };
}

/// The interface for your own transport.
pub mod transport {
    pub use crate::peers::{
        Answerer, AskError, Asking, Notice, OutgoingSnapshot, Peers, QUESTION_BYTES_MAX,
    };
    pub use kontiki_core::{Incarnation, Transport};
}
