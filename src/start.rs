//! Bootstrap and restart: configures a node, and starts it on the built-in log and transport, or on
//! those of the user.
//!
//! ```text
//!   Builder ─▶ Settings ─validate─▶ Plan ─▶ open: decide, perform, repeat ─▶ Opened ─▶ running node
//! ```
//!
//! The rules for founding (bootstrapping) and joining a group are pure functions in
//! [`kontiki_driver::life`]. This module gathers their inputs, and performs the steps that they
//! choose.

#[cfg(feature = "grpc-plaintext")]
mod addresses;
mod archive;
mod builder;
mod called;
mod causes;
#[cfg(feature = "grpc-plaintext")]
mod connect;
mod directory;
#[cfg(not(feature = "grpc-plaintext"))]
mod disabled;
mod disaster;
#[cfg(feature = "grpc-plaintext")]
mod encryption;
mod explain;
mod facts;
pub(crate) mod import;
#[cfg(feature = "grpc-plaintext")]
mod listen;
mod log;
mod metadata;
mod open;
mod opened;
mod own_log;
mod own_transport;
mod plan;
#[cfg(feature = "grpc-plaintext")]
mod provisional;
#[cfg(feature = "grpc-plaintext")]
mod request;
#[cfg(feature = "grpc-plaintext")]
mod servers;
mod settings;
mod unused;

pub use builder::Builder;
pub use opened::Opened;
pub use own_log::RecoverableLog;
pub use settings::JoinAs;
pub use unused::OWN_LOG_FOLDER;
