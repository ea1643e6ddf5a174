//! The replica: the engine, the store, and the tasks that keep them in order.
//!
//! [`replica`] starts them. The layers above propose and read through the [`backend`], which knows
//! none of the tasks and none of its callers.

pub(super) mod backend;
pub(super) mod bootstrap;
pub(super) mod clock;
pub(super) mod compactor;
pub(super) mod corruption;
pub(super) mod data_dir;
pub(super) mod engine;
pub(super) mod former_cluster;
pub(super) mod lessor;
pub(super) mod machine;
pub(super) mod members;
pub(super) mod publish;
pub(super) mod readiness;
pub(super) mod rebuild;
pub(super) mod refusal;
pub(super) mod replica;
