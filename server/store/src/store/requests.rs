//! The requests of etcd, executed on a state.

pub(super) mod apply;
mod authorize;
mod leasing;
pub(super) mod range;
pub(super) mod txn;
pub(super) mod validate;
pub(super) mod view;
pub(super) mod write;
