//! The searches that verify Kontiki itself. The program of this package runs them, and also has
//! the episodes of the whole engine.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`model`] | explores every state of a small cluster |
//! | [`cuts`], [`rot`] | cut the power of the log's disk, and flip its bits |
//! | [`fuzz`] | the fuzz targets |
//! | [`mutations`], [`hunt`] | plant bugs, and count the seeds until one is found |

pub mod cuts;
pub mod fuzz;
pub mod hunt;
pub mod model;
pub mod mutations;
pub mod rot;
