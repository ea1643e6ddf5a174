//! The command `cuts` tests the write-ahead log with power cuts (see [`kontiki_searches::cuts`]).

use std::process::ExitCode;

use clap::{Args, value_parser};
use kontiki_searches::cuts;

/// Cuts the power at every disk operation of the write-ahead log and checks the recovered log.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of seeds. Each seed runs a long and a short trace.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(1..))]
    traces: u64,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    match cuts::hunt(arguments.seed, arguments.traces) {
        Ok(figures) => {
            println!("{figures}\nno violation");
            ExitCode::SUCCESS
        }
        Err(violation) => {
            println!("{violation}");
            ExitCode::FAILURE
        }
    }
}
