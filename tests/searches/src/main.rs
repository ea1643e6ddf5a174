//! The command line of the searches. Each command has a file of its own under `commands/`. A command
//! exits with a code other than zero if it finds a violation.

mod commands;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Searches for faults in Kontiki with deterministic tests.
#[derive(Parser)]
#[command(name = "kontiki-searches", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Check(commands::check::Arguments),
    Cuts(commands::cuts::Arguments),
    Diagram(commands::diagram::Arguments),
    Engine(commands::engine::Arguments),
    Model(commands::model::Arguments),
    Mutations(commands::mutations::Arguments),
    Replay(commands::replay::Arguments),
    Run(commands::run::Arguments),
    Storm(commands::storm::Arguments),
}

fn main() -> ExitCode {
    // The second value is the exit code of a command that cannot do its work.
    let (outcome, on_error) = match Arguments::parse().command {
        Command::Check(arguments) => (commands::check::run(&arguments), 2),
        Command::Cuts(arguments) => return commands::cuts::run(&arguments),
        Command::Diagram(arguments) => (commands::diagram::run(&arguments), 1),
        Command::Engine(arguments) => (commands::engine::run(&arguments), 1),
        Command::Model(arguments) => (commands::model::run(&arguments), 2),
        Command::Mutations(arguments) => (commands::mutations::run(&arguments), 1),
        Command::Replay(arguments) => (commands::replay::run(&arguments), 2),
        Command::Run(arguments) => return commands::run::run(&arguments),
        Command::Storm(arguments) => (commands::storm::run(&arguments), 1),
    };
    outcome.unwrap_or_else(|reason| {
        eprintln!("{reason}");
        ExitCode::from(on_error)
    })
}
