//! The tools that verify Kontiki itself. They are public for this repository's tests and for the
//! command line, and hidden from the documentation because users need none of them. The
//! crate root re-exports them at the paths that releases have promised.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`cluster`] | simulates bare protocol cores, without the driver and the log; [`Cores`](crate::cores::Cores) is its public face |
//! | [`oracles`] | checks Raft's invariants after every step of a simulation |
//! | [`model`] | explores every state of a small cluster |
//! | [`cuts`], [`rot`] | cut the power of the log's disk, and flip its bits |
//! | [`fuzz`] | the fuzz targets |
//! | [`mutations`], [`hunt`] | plant bugs, and count the seeds until one is found |

pub mod cluster;
pub mod cuts;
pub mod fuzz;
pub mod hunt;
pub mod model;
pub mod mutations;
pub(crate) mod oracles;
pub mod rot;
