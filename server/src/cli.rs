//! The command line of `kontiki`.
//!
//! Commands exit with 0 on success, 1 on failure and 2 for invalid arguments. `serve`, `status`,
//! `elect`, `lock` and `wal` have further exit codes, which their help lists.

mod app;
pub(crate) mod cert;
mod connect;
mod debug;
mod elect;
mod embedded;
mod failure;
mod ids;
mod import;
mod kv;
mod logging;
mod member;
mod placement;
mod printable;
mod recover;
mod roles;
mod secret;
mod serve;
mod snapshot;
mod status;
mod stray_syntax;
mod table;
mod timeouts;
mod users;
mod wal;

use std::io::{ErrorKind, Write};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use rustix::fs::Mode;

pub use connect::Access;
pub(crate) use connect::Connect;
pub use failure::Failure;
pub use serve::{serving_runtime, stop_requested};
pub use table::{Align, Table};

use crate::{cluster, output};

/// A replicated key-value store that speaks the etcd v3 API.
#[derive(Parser)]
#[command(name = "kontiki", version, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node; without flags, a single-node cluster on port 2379
    Serve(Box<serve::ServeArgs>),
    /// Run a local cluster for development, until Ctrl-C
    Cluster(cluster::ClusterArgs),
    /// Write a key
    Put(kv::PutArgs),
    /// Read a key, or a range of keys
    Get(kv::GetArgs),
    /// Delete a key, or a range of keys
    Del(kv::DelArgs),
    /// Run a program on one machine at a time, or show the leader and the candidates
    Elect(elect::ElectArgs),
    /// Run a program once while holding a lock, or show the holder and the queue
    Lock(elect::LockArgs),
    /// Run the program of `elect` or `lock`, and stop it in time
    #[command(hide = true)]
    Watchdog(elect::WatchdogArgs),
    /// Report the signals that reach the program of `elect` or `lock`
    #[command(hide = true)]
    Witness,
    /// Print the status of each endpoint; exits with 1 if the cluster is not healthy
    Status(status::StatusArgs),
    /// List and change the members, and transfer leadership
    #[command(subcommand)]
    Member(member::MemberCommand),
    /// Activate a version of an embedded service, or choose its state after all replicas have diverged
    #[command(subcommand)]
    App(app::AppCommand),
    /// Drain hosts of an embedded service, pin its groups, and pause their placement
    #[command(subcommand)]
    Placement(placement::PlacementCommand),
    /// Enable and disable users
    #[command(subcommand)]
    Auth(users::AuthCommand),
    /// List and change the users
    #[command(subcommand)]
    User(users::UserCommand),
    /// List and change the roles and their permissions
    #[command(subcommand)]
    Role(roles::RoleCommand),
    /// Save, check and restore backups
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Copy a running etcd, or a file of it, into a backup file that starts a new cluster
    Import(import::ImportArgs),
    /// Turn a stopped node into a new cluster, after the permanent loss of a majority
    Recover(recover::RecoverArgs),
    /// Make the certificates of a cluster: an authority, members and clients
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Derive the secrets of callers and operators from that of an embedded group
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Compute how long writes stop when the leader's machine dies
    Timeouts(timeouts::TimeoutsArgs),
    /// Inspect and verify the log of a node, without changing it
    #[command(subcommand)]
    Wal(wal::WalCommand),
    /// Print the entries and the state in a data directory or a backup; skip a command that aborts
    #[command(subcommand)]
    Debug(debug::DebugCommand),
}

/// Runs the command given by the process arguments.
pub fn main() -> ExitCode {
    // Stores, backups, traces and logs contain client data. The umask restricts them to the owner,
    // including files that libraries create.
    let inherited_umask = rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let translated = match serve::translate_args(std::env::args_os().collect()) {
        Ok(translated) => translated,
        Err(failure) => return failure.report(),
    };
    let cli =
        Cli::try_parse_from(translated.args).unwrap_or_else(|error| elect::advise(error).exit());
    let outcome = match cli.command {
        Command::Serve(args) => serve::run(*args, translated.warnings),
        Command::Cluster(args) => cluster::run(args),
        Command::Put(args) => kv::put(args),
        Command::Get(args) => kv::get(args),
        Command::Del(args) => kv::del(args),
        Command::Elect(args) => elect::elect(args, inherited_umask),
        Command::Lock(args) => elect::lock(args, inherited_umask),
        Command::Watchdog(args) => elect::watchdog(args, inherited_umask),
        Command::Witness => elect::witness(),
        Command::Status(args) => status::run(args),
        Command::Member(command) => member::run(command),
        Command::App(command) => app::run(command),
        Command::Placement(command) => placement::run(command),
        Command::Auth(command) => users::auth(command),
        Command::User(command) => users::user(command),
        Command::Role(command) => roles::run(command),
        Command::Snapshot(command) => snapshot::run(command),
        Command::Import(args) => import::run(args),
        Command::Recover(args) => recover::run(args),
        Command::Cert(command) => cert::run(command),
        Command::Secret(command) => secret::run(&command),
        Command::Timeouts(args) => timeouts::run(args),
        Command::Wal(command) => wal::run(command),
        Command::Debug(command) => debug::run(command),
    };
    let code = outcome.unwrap_or_else(Failure::report);
    output::flush();
    code
}

/// Acts as the `kontiki` binary if the first argument is `serve`, `elect` or one of its helpers,
/// and returns the exit code.
///
/// A program that uses [`cluster`] or runs candidates calls this first, because the nodes and the
/// candidates are copies of its own process.
pub fn run_as_node() -> Option<ExitCode> {
    let command = std::env::args_os().nth(1)?;
    matches!(command.to_str()?, "serve" | "elect" | "watchdog" | "witness").then(main)
}

/// Parses a positive number of seconds, fractions included.
pub fn seconds(text: &str) -> Result<std::time::Duration, String> {
    let seconds = text.parse().ok().and_then(|s| std::time::Duration::try_from_secs_f64(s).ok());
    match seconds {
        Some(duration) if !duration.is_zero() => Ok(duration),
        _ => Err("expected a positive number of seconds".to_owned()),
    }
}

/// Prints a text, with its control characters escaped. A closed pipe (`| head`) is not an error.
pub fn print(output: &[u8]) -> Result<(), Failure> {
    write_output(printable::lines(&String::from_utf8_lossy(output)).as_bytes())
}

/// Prints the result of a command that has succeeded.
pub fn show(output: &[u8]) -> Result<ExitCode, Failure> {
    print(output).map(|()| ExitCode::SUCCESS)
}

/// Prints keys and values. A pipe or a file gets their exact bytes.
fn show_data(output: &[u8]) -> Result<ExitCode, Failure> {
    let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stdout());
    if is_terminal {
        print(output)?
    } else {
        write_output(output)?
    }
    Ok(ExitCode::SUCCESS)
}

fn write_output(output: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(output).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Failure::new(format!("cannot write to standard output: {error}")))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Runs a future to completion on this thread.
pub fn block_on<T>(future: impl Future<Output = T>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime
        .map_err(|error| Failure::new(format!("cannot start the async runtime: {error}")))?;
    let output = runtime.block_on(future);
    // Do not wait for a blocking read of standard input.
    runtime.shutdown_background();
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn command_definitions_are_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn seconds_must_be_positive() {
        assert_eq!(seconds("0.5"), Ok(std::time::Duration::from_millis(500)));
        for text in ["0", "-1", "soon", "", "inf", "NaN"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
