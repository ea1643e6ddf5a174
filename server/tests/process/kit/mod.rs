//! Helpers for the tests.

pub(crate) mod attacker;
mod client;
mod cluster;
mod lease;
mod load;
pub(crate) mod namespace;
mod operator;

use std::process::Command;

use kontiki_harness::Program;

pub(crate) use client::{Client, Swap, text};
pub(crate) use cluster::Cluster;
pub(crate) use kontiki_client::ClientError;
pub(crate) use kontiki_harness::ports::{free as ports, free_base as base_port};
pub(crate) use kontiki_harness::{
    DEADLINE, ELECTION_MS, HEARTBEAT_MS, Node, Ran, Serve, certificates, eventually, run_to_end,
    until, web, with_deadline,
};
pub(crate) use load::{Acknowledged, Load, assert_linearizable, lost_or_duplicated};
pub(crate) use operator::{add_voter, set_address};

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_kontiki");

/// Returns today's binary as the program of a node.
pub(crate) fn program() -> Program {
    Program::Kontiki(BINARY.into())
}

/// Returns a command for today's binary.
pub(crate) fn command() -> Command {
    kontiki_harness::command(BINARY)
}

/// Runs today's binary to its end.
pub(crate) fn kontiki(args: &[&str]) -> Ran {
    run_to_end(command().args(args))
}

/// Returns the arguments of the commands with which the lines of a message end.
pub(crate) fn advised_commands(message: &str) -> Vec<Vec<&str>> {
    let commands = message.lines().filter_map(|line| line.rsplit_once(" kontiki "));
    let commands: Vec<_> = commands.map(|(_, args)| args.split(' ').collect()).collect();
    assert!(!commands.is_empty(), "no command in {message}");
    commands
}

/// Returns the number of rounds of a loop: `KONTIKI_TEST_ROUNDS`, or `usual` if it is not set.
pub(crate) fn rounds(usual: usize) -> usize {
    let wanted = std::env::var("KONTIKI_TEST_ROUNDS").ok();
    wanted.map_or(usual, |rounds| rounds.parse().expect("KONTIKI_TEST_ROUNDS is a number"))
}

/// Returns the seed of this run: 1, or the value of `KONTIKI_TEST_SEED`.
pub(crate) fn seed() -> u64 {
    let wanted = std::env::var("KONTIKI_TEST_SEED").ok();
    let seed = wanted.map_or(1, |seed| seed.parse().expect("KONTIKI_TEST_SEED is a number"));
    println!("KONTIKI_TEST_SEED={seed}");
    seed
}
