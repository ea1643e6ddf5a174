//! Tests of the engine with real nodes. Time is virtual, except in tests of ports, of
//! files, and of threads that block or race.

mod apps;
mod backup;
mod builder;
mod crowds;
mod durable;
mod hosts;
mod in_memory;
mod kit;
mod leader_tasks;
mod leadership;
mod members;
mod metrics;
mod node;
mod reacting;
mod rejoin;
mod snapshots;
mod start;
mod values;
mod world;
