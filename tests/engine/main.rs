//! Tests of the engine with real nodes. Time is virtual, except in tests of ports, of
//! files, and of threads that block or race.

mod addresses;
mod apps;
mod backup;
mod builder;
mod clock;
mod crowds;
#[cfg(unix)]
mod directory;
mod durable;
mod events;
mod exchanged;
mod given_ids;
mod history;
mod hosts;
mod identity;
mod in_memory;
mod keys;
mod kit;
mod large_states;
mod leader_tasks;
mod leadership;
mod life;
mod many;
mod members;
mod metrics;
mod mounted;
mod node;
mod overload;
mod own_parts;
mod past;
mod progress;
mod reacting;
mod rejoin;
mod replay;
mod secrets;
mod sessions;
mod skips;
mod slow_links;
mod snapshots;
mod start;
mod streams;
mod successors;
mod tables;
mod values;
mod world;
