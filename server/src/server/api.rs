//! The services of etcd's API, and `kontiki.Admin`.

pub(super) mod admin;
pub(super) mod admin_wire;
pub(super) mod auth;
pub(super) mod cluster;
pub(super) mod election;
pub(super) mod kv;
pub(super) mod lease;
pub(super) mod lock;
pub(super) mod maintenance;
pub(super) mod streams;
pub(super) mod wait_queue;
pub(super) mod watch;
