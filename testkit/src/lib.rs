//! Deterministic tests for Raft clusters. Nothing here uses the wall clock, OS randomness or
//! sockets.

mod clock;
pub mod cluster;
pub mod conformance;
pub mod cuts;
pub mod disk;
pub mod fuzz;
pub mod history;
pub mod hunt;
pub mod model;
pub mod mutations;
mod oracles;
pub mod rot;
pub mod sim;
pub mod trace;
