//! Tests with real node processes, disks and sockets. Nodes are killed, paused, restarted, and
//! given invalid files and requests. Behaviour that needs no processes is tested elsewhere.
//!
//! ```text
//! kit/           helpers on top of `kontiki-harness`: clusters of three nodes, clients, a write
//!                load, and Linux namespaces for network partitions and full disks
//! attacks        denial of service by clients
//! demonstration  one run with a replaced member, restarts, a killed leader and a damaged log
//! ```
//! `KONTIKI_TEST_ROUNDS=20` sets the number of rounds of the loops. Randomized tests print their
//! seed and accept it in `KONTIKI_TEST_SEED`. When a test fails, it prints the end of each node's
//! log.
#![cfg(unix)]

mod addresses;
mod attacks;
mod audit;
mod authority;
mod backups;
mod certificates;
mod clients;
mod clocks;
mod commands;
mod corruption;
mod damage;
mod demonstration;
mod deployment;
mod disks;
mod elect;
mod embedded;
mod endpoints;
mod failover;
mod files;
mod hostile_peers;
mod kit;
mod leases;
mod linearizability;
mod locks;
mod logs;
mod machines;
mod membership;
mod partitions;
mod pauses;
mod protocols;
mod quota;
mod refusals;
mod replicas;
mod restored;
mod restores;
mod rolling;
mod second_cluster;
mod service_manager;
mod snapshots;
mod stale;
mod supervisor;
mod threads;
mod tls;
mod ui;
mod users;
mod volumes;
mod watches;
