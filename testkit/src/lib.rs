//! Deterministic tests for Raft clusters. Nothing here uses the wall clock, OS randomness or
//! sockets.

mod clock;
pub mod conformance;
mod dice;
pub mod disk;
pub mod history;
mod invariants;
pub mod sim;
pub mod trace;
mod verify;

pub use dice::Dice;
use verify::oracles;
#[doc(hidden)]
pub use verify::{cluster, cuts, fuzz, hunt, model, mutations, rot};
