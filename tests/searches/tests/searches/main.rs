//! The tests of the searches, with one module for each.

#[cfg(feature = "engine")]
mod engine;
mod fuzz;
#[cfg(feature = "engine")]
mod model;
mod mutations;
