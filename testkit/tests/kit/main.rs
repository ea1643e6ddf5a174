//! The tests of the kit, with one module for each of its parts.

mod conformance;
mod fuzz;
mod history;
mod hosts;
mod life;
mod model;
mod mutations;
mod sim;
mod simulation;
mod trace;
