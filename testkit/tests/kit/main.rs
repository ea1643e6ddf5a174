//! The tests of the kit, with one module for each of its parts.

mod conformance;
mod history;
mod hosts;
mod life;
mod sim;
mod simulation;
mod trace;
