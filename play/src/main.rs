//! Serves a page that teaches leader election on the real engine, in the test kit's simulator.
//!
//! ```text
//!   lessons ─▶ scene ─▶ run ──┐
//!   a link ────┘              ├─▶ film ─▶ server ─▶ page/
//!   a failure ─▶ file ────────┤     └─▶ compare
//!   Bully, Ring ─▶ network ───┘
//! ```
//! The page has no rules of Raft. It plays a film, in which time can go back, and it changes the
//! future by asking for the film of a longer scene.

mod compare;
mod file;
mod film;
mod lessons;
mod run;
mod scene;
mod server;

use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// The port that keeps links valid from one start to the next.
const PORT: u16 = 7238;

/// Serves lessons and a sandbox for Raft on localhost.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// Port on 127.0.0.1; 0 for any [default: 7238, or any if that is in use]
    #[arg(long, global = true)]
    port: Option<u16>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Shows a failure that the test kit has found, or a trace
    Open {
        /// The .json file in the report of the failure, or lines of trace records. A search on
        /// hosts saves no such file
        file: PathBuf,
    },
    /// Prints how Bully, Ring and Raft handle the same failures
    Compare,
}

fn main() -> ExitCode {
    let Arguments { port, command } = Arguments::parse();
    let result = match command {
        None => serve(port, None),
        Some(Command::Open { file }) => file::read(&file).and_then(|it| serve(port, Some(it))),
        Some(Command::Compare) => compare::table().map(|table| show(&table)),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

fn serve(port: Option<u16>, file: Option<film::Film>) -> Result<(), String> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = port.map_or_else(|| bind(PORT).or_else(|_| bind(0)), bind);
    let listener = listener.map_err(|error| {
        format!("cannot bind 127.0.0.1:{}: {error}; pass another --port", port.unwrap_or(PORT))
    })?;
    let address = listener.local_addr().map_err(|error| error.to_string())?;
    let view = if file.is_some() { "#view=file&file=0" } else { "" };
    show(&format!("serving http://{address}/{view}\n"));
    server::serve(listener, file).map_err(|error| format!("cannot serve: {error}"))
}

fn show(text: &str) {
    // Ignore the error: the reader of a pipe has seen enough.
    let _ = io::stdout().write_all(text.as_bytes());
}
