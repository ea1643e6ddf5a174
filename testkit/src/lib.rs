//! Deterministic tests for services on Kontiki, and for parts that replace ours. Simulations depend
//! on no wall clock, OS randomness or sockets, so one seed gives one run.
//!
//! | To | Use |
//! |---|---|
//! | script your service, or search for a failure and shrink it | [`simulation`] |
//! | do the same for many groups on shared hosts | [`simulation::hosts`] |
//! | run the simulator on a plan of faults, with clients of your own | [`sim`] |
//! | drive bare Raft cores, message by message | [`cores`] |
//! | test code that uses a `Node`, on real nodes in memory | [`nodes`] |
//! | run real nodes, hosts and your async code on simulated machines | [`world`] |
//! | check your own log, snapshot store or transport | [`conformance`] |
//! | check that the calls of clients are linearizable | [`history`] |
//! | check or draw the trace of a cluster | [`trace`] |
//! | cut the power of a disk, or damage it | [`disk`] |

mod clock;
pub mod conformance;
pub mod cores;
mod dice;
pub mod disk;
pub mod history;
mod invariants;
#[cfg(feature = "nodes")]
pub mod nodes;
mod panics;
#[cfg(feature = "nodes")]
mod seeded;
pub mod sim;
pub mod simulation;
pub mod trace;
mod verify;
#[cfg(feature = "world")]
pub mod world;

pub use dice::Dice;
use verify::oracles;
// The tools in `verify` are for Kontiki's own crates, which reach them at these paths.
#[doc(hidden)]
pub use verify::{cluster, cuts, fuzz, hunt, model, mutations, rot};
