//! The gRPC services of the peer port, each with its own state. Snapshots and calls have their sending side
//! here too.

pub(crate) mod admin;
pub(crate) mod calls;
pub(crate) mod discovery;
pub(crate) mod messages;
pub(crate) mod snapshots;
