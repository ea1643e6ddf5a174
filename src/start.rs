//! Configures and starts a node on the built-in log and transport, or on those of the user.
//!
//! ```text
//!   Builder ─▶ Settings ─validate─▶ Plan ─▶ open: decide, perform, repeat ─▶ Opened ─▶ running node
//! ```
//!
//! The rules of founding and joining are in [`kontiki_driver::life`]. This module gathers their facts,
//! and performs their steps.

mod addresses;
mod archive;
mod builder;
mod causes;
mod connect;
mod directory;
mod disaster;
mod encryption;
mod facts;
pub(crate) mod import;
mod listen;
mod log;
mod metadata;
mod obstacles;
mod open;
mod opened;
mod own_log;
mod own_transport;
mod plan;
mod provisional;
mod request;
mod servers;
mod settings;

pub use builder::Builder;
pub use directory::OWN_LOG_FOLDER;
pub use opened::Opened;
pub use own_log::RecoverableLog;
pub use settings::JoinAs;
