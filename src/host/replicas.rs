//! Runs the replicas of this host: the engine's turn for them, the start of one, and the way of other tasks to
//! both.

pub(super) mod admission;
mod engine;
pub(super) mod factory;
mod local;
pub(super) mod machine;
mod peers;
mod rules;
mod turn;

pub(super) use engine::CALLS_MAX;
pub(crate) use engine::{HostGroups, Setup};
pub(super) use local::LocalHost;
