//! `kontiki-torture`: tests with clusters of real processes and injected faults.
//!
//! The program starts itself as a node of the store (`serve`), so it needs no other binary. The
//! library exports [`protected`] for the tests of the client's recipes, and [`workload`] for the
//! process tests of the store.

pub mod protected;
mod rehearsal;
mod torture;
pub mod workload;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use kontiki_server::cli::{self, Failure};

/// Inject faults into a cluster under load, and check that no acknowledged write is lost.
#[derive(Parser)]
#[command(name = "kontiki-torture", version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    torture: torture::TortureArgs,
}

#[derive(Subcommand)]
enum Command {
    /// Start a cluster and three replicas that elect a leader, make them fail in several ways, and
    /// measure each interruption
    Rehearse(rehearsal::RehearseArgs),
    /// Run one replica of a rehearsal
    #[command(hide = true)]
    Replica(rehearsal::ReplicaArgs),
}

/// Parses the arguments and runs the command.
pub fn main() -> ExitCode {
    if let Some(code) = cli::run_as_node() {
        return code;
    }
    let cli = Cli::parse();
    let outcome = match cli.command {
        None => torture::command(cli.torture),
        Some(Command::Rehearse(args)) => rehearsal::run(&args),
        Some(Command::Replica(args)) => rehearsal::replica(args),
    };
    outcome.unwrap_or_else(Failure::report)
}
