//! The shared log of a host with several groups.

mod collection;
mod crash;
mod damage;
mod golden;
mod malformed;
mod replicas;
mod snapshots;
mod tools;
pub mod world;
