//! The multi-Raft runtime: the event loop for the replicas of this host (`engine`), the start of a
//! replica (`factory`), and the access of other tasks to both (`local`).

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
