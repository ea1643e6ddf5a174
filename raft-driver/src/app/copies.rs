//! Copies of the state.

pub(super) mod pauses;
pub(super) mod savepoint;
pub(super) mod standby;
pub(super) mod steps;
