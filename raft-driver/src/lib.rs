//! The engine logic of a Raft node, without I/O.
//!
//! [`Driver`] passes events to the core and turns its effects into work. [`Applier`] runs the state
//! machine. [`sessions`] execute a command once even if it is proposed again. [`build_snapshot`]
//! writes a snapshot.
//!
//! This crate uses no threads, clocks or sockets. The tokio engine (the crate `kontiki`) and the
//! simulator (`kontiki-testkit`) therefore run the same code.
//!
//! ```text
//!            ┌──────────── engine, or simulator ────────────┐
//!   Input ──▶│ Driver ─▶ Work ─▶ log, transport, files      │
//!            │    ▲       └──▶ Task ─▶ Applier ─▶ TaskOutput ──┐  │
//!            │    └──────────────────────────────────────┘  │
//!            └──────────────────────────────────────────────┘
//! ```
//!
//! Most users want the crate `kontiki`, which exports [`App`], [`StateMachine`] and the sessions. The
//! modules [`host`], [`protocol`], [`start`] and [`transfer`] are for the authors of an engine.

mod app;
mod applier;
pub mod codec;
mod driver;
pub mod host;
mod machine;
pub mod sessions;
mod snapshot;
mod source_reader;
pub mod start;
pub mod tables;
pub mod trace;
pub mod transfer;
mod waiters;

pub use app::protocol;
pub use app::{App, Queries, Query, Rejected, Runner, TimerId, Timers, View};
pub use applier::{
    Answer, Applier, Captured, TaskError, TaskOutput, TaskResult, describe, preview,
};
pub use driver::{
    Batch, BuildFailed, Driver, DurableState, Input, Load, MembershipUpdate, NoSnapshot, Observer,
    Progress, Questions, ReadKind, Regression, RequestResult, Settings, SnapshotJob,
    SnapshotPolicy, Task, Work,
};
pub use machine::{Applied, StateMachine};
pub use snapshot::build_snapshot;
