//! Dispatches each request to a gRPC service, the JSON gateway or a page.

pub(super) mod call_layer;
pub(super) mod cors;
pub(super) mod front;
pub(super) mod gateway;
pub(super) mod health;
pub(super) mod page;
pub(super) mod rebuild_gate;
pub(super) mod services;
