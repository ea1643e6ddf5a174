//! Dispatches each request to a gRPC service, the JSON gateway or a page.
//!
//! [`stack`] shows the order of the steps. This layer decides where a request goes and in which
//! format it is answered; only the services change the store.

pub(super) mod call_layer;
pub(super) mod cors;
pub(super) mod front;
pub(super) mod gate;
pub(super) mod gateway;
pub(super) mod gzip;
pub(super) mod health;
pub(super) mod metrics_page;
pub(super) mod page;
pub(super) mod services;
pub(super) mod stack;
pub(super) mod ui;
