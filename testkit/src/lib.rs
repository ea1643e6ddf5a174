//! Deterministic tests for services on Kontiki, and for custom log stores and transports.
//!
//! The simulations use no wall clock, OS randomness or sockets, so the same seed gives the same run.
//! To test a service, start with [`simulation`]. The page `docs/test/choose.md` in the repository
//! compares the ways to test.
//!
//! | To | Use |
//! |---|---|
//! | script your service, or search for a failure and shrink it | [`simulation`] |
//! | do the same for many groups on shared hosts | [`simulation::hosts`] |
//! | run the simulator with your own fault plan and clients | [`sim`] |
//! | drive bare Raft cores, message by message | [`cores`] |
//! | test code that uses a `Node`, on real nodes in memory | [`nodes`] |
//! | run real nodes, hosts and your async code on simulated machines | [`world`] |
//! | check your own log, snapshot store or transport | [`conformance`] |
//! | check that a history of client calls is linearizable | [`history`] |
//! | check or draw the trace of a cluster | [`trace`] |
//! | simulate power cuts and damage on a disk | [`disk`] |

mod clock;
pub mod conformance;
pub mod cores;
mod dice;
pub mod disk;
pub mod history;
#[doc(hidden)]
pub mod internal;
mod invariants;
#[cfg(feature = "nodes")]
pub mod nodes;
mod panics;
#[cfg(feature = "nodes")]
mod seeded;
pub mod sim;
pub mod simulation;
pub mod trace;
#[cfg(feature = "world")]
pub mod world;

pub use dice::Dice;
use internal::{cluster, oracles};
pub use kontiki_core;
