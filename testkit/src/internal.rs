//! The parts of the simulators that Kontiki's own searches use too. They may change in any release.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`cluster`] | simulates bare protocol cores, without the driver and the log; [`Cores`](crate::cores::Cores) is its public face |
//! | [`oracles`] | checks Raft's invariants after every step of a simulation |

pub mod cluster;
pub mod oracles;
