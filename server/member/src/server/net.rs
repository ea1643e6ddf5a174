//! Connections of clients: ports, TLS, HTTP/2 framing, and the limits on what a client can hold.
//!
//! This layer turns bytes into HTTP requests, and passes them to the service that it is given. It
//! knows neither the methods nor the node.

pub(super) mod budget;
pub(super) mod client;
pub(super) mod connection;
pub(super) mod cork;
pub(super) mod framing;
pub(super) mod h2_authority;
pub(super) mod limits;
pub(super) mod listener;
pub(super) mod read_ahead;
pub(super) mod request_body;
pub(super) mod tls;
pub(super) mod tracking;
pub(super) mod websocket;
