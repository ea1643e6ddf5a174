//! The shared log of a host with several groups.

mod crash;
mod world;
