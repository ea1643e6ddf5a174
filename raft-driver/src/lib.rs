//! The engine logic of a Raft node, without I/O.
//!
//! [`Driver`] passes events to the Raft core, and turns the core's effects into work for the log,
//! the transport and the state machine. [`Applier`] runs the state machine. The module [`sessions`]
//! makes a command take effect once, even if it is proposed again. [`build_snapshot`] writes a
//! snapshot.
//!
//! This crate starts no threads, and reads no clocks or sockets itself, so both the tokio engine
//! (the crate `kontiki`) and the simulator (`kontiki-testkit`) can run it.
//!
//! ```text
//!            ┌────────────── engine, or simulator ──────────────┐
//!   Input ──▶│ Driver ─▶ Work ─▶ log, transport, files          │
//!            │    ▲       └──▶ Task ─▶ Applier ─▶ TaskOutput ─┐ │
//!            │    └───────────────────────────────────────────┘ │
//!            └──────────────────────────────────────────────────┘
//! ```
//!
//! This crate is internal, and any release may change it. The crate `kontiki` exports what programs
//! need, such as [`App`], [`StateMachine`] and the sessions.
//!
//! The module [`host`] has only a part of the logic of a host with many groups: it routes messages,
//! schedules the replicas, batches their writes and plans moves. The async procedures that create,
//! move, back up and call groups are in the crate `kontiki`.
//!
//! # Layers
//! A module uses only the modules after it, which `tests/architecture/layers.rs` checks.
//!
//! | modules | job |
//! |---|---|
//! | `start`, `host`, `trace` | restore a replica, schedule many replicas, and record their steps |
//! | `applier`, `driver`, `clock` | run the state machine and the core of one replica |
//! | `app` | the state machine of an [`App`], which has layers of its own |
//! | `tables`, `timers` | the parts of an app's state |
//! | `sessions` | exactly-once commands |
//! | `life` | the decisions to bootstrap, join or rejoin a group |
//! | `transfer`, `snapshot`, `source_reader` | send, write and read snapshots |
//! | `waiters`, `machine`, `outcome`, `panics`, `format`, `codec` | interfaces and helpers |

mod app;
mod applier;
pub mod clock;
#[doc(alias = "serialization")]
pub mod codec;
mod driver;
mod format;
#[doc(alias("multi-Raft", "sharding"))]
pub mod host;
pub mod life;
mod machine;
mod outcome;
mod panics;
#[doc(alias("exactly-once", "deduplication", "client session"))]
pub mod sessions;
mod snapshot;
mod source_reader;
pub mod start;
pub mod tables;
mod timers;
pub mod trace;
#[doc(alias = "InstallSnapshot")]
pub mod transfer;
mod waiters;

pub use app::protocol;
pub use app::{App, Queries, Query, Runner, View};
pub use applier::{Answer, Applier, Captured, TaskError, TaskOutput, TaskResult, preview};
pub use driver::{
    Batch, BuildFailed, Driver, DurableState, Input, Load, MembershipUpdate, Observer, Progress,
    Questions, ReadKind, Regression, Settings, SnapshotJob, SnapshotPolicy, Task, Work,
};
pub use kontiki_values::threshold;
pub use machine::{Applied, StateMachine};
pub use outcome::{NoSnapshot, Rejected, RequestResult};
pub use panics::describe;
pub use snapshot::build_snapshot;
pub use timers::{Deadline, TimerId, Timers};
