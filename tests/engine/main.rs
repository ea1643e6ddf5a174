//! Tests of the engine with real nodes, threads and timers.

mod apps;
mod backup;
mod builder;
mod durable;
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
