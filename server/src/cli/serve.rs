//! The command `kontiki serve`: runs one node.
//!
//! | exit code | cause | action |
//! |---|---|---|
//! | 0 | stopped by a signal | |
//! | 1 | failed to start, or failed while running | see the error message |
//! | 2 | invalid configuration | correct it |
//! | 3 | removed from the cluster | delete the data directory; do not restart |
//! | 4 | the cluster knows this member with another data directory, or contradicts its data | replace the member |

mod ports;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use crate::backup;
use crate::config::{
    ETCD_PREFIX, ServeConfig, Settings, Translated, etcd_variable, is_ignored_variable, long_names,
    translate,
};
use crate::server::{self, ServeError};
use clap::{Args, CommandFactory};
use kontiki::{StartErrorKind, StopReason};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::AsyncReadExt;

use super::failure::{print_error, print_warning};
use super::{Failure, logging, show, stray_syntax};

/// The time in which a node must stop after its supervisor has exited.
const ORPHAN_STOP_MAX: Duration = Duration::from_secs(10);

/// Exit code of a node that was removed from its cluster.
const REMOVED: u8 = 3;
/// Exit code of a node that must be replaced.
const REPLACE: u8 = 4;

/// The most cores for which [`serving_runtime`] uses a single thread.
const SINGLE_THREAD_CORES_MAX: usize = 2;

#[derive(Args)]
#[command(
    args_override_self = true,
    after_help = "Exit codes: 0 stopped by a signal, 1 failure, 2 invalid configuration, 3 removed \
    from the cluster, 4 data directory lost, replaced or corrupt (run kontiki member replace)"
)]
pub(super) struct ServeArgs {
    #[command(flatten)]
    settings: Settings,
    /// Configuration file, TOML or etcd's YAML; flags and environment variables take precedence
    #[arg(long, env = "KONTIKI_CONFIG_FILE", value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// The data directory was put back from a copy: take no part until all other voters have
    /// reported; for one start only
    #[arg(long, env = "KONTIKI_RESTORED")]
    restored: bool,
    /// Print the effective configuration as TOML and exit
    #[arg(long)]
    print_config: bool,
    /// Stop at the end of standard input, a pipe from the supervisor of `kontiki cluster`
    #[arg(long, hide = true)]
    stop_with_stdin: bool,
}

/// Translates etcd's flags and `ETCD_…` variables in the process arguments of `kontiki serve`.
/// Returns the arguments of other commands unchanged.
pub(super) fn translate_args(args: Vec<OsString>) -> Result<Translated, Failure> {
    if args.get(1).is_none_or(|command| command != "serve") {
        return Ok(Translated { args, warnings: Vec::new() });
    }
    let command = super::Cli::command();
    let serve = command.find_subcommand("serve").expect("the subcommand exists");
    let mut args = args.into_iter();
    let program_and_command: Vec<OsString> = args.by_ref().take(2).collect();
    let translated = translate(serve, args, |name| std::env::var_os(name));
    let Translated { args, warnings } = translated.map_err(Failure::usage)?;
    Ok(Translated { args: [program_and_command, args].concat(), warnings })
}

pub(super) fn run(mut args: ServeArgs, warnings: Vec<String>) -> Result<ExitCode, Failure> {
    crate::output::queue_stderr();
    args.settings.warnings = warnings;
    let mut settings = match &args.config_file {
        Some(path) => args.settings.or(Settings::from_file(path)?),
        None => args.settings,
    };
    stray_syntax::check(settings.data_dir.as_deref(), settings.name.as_deref())?;
    let _reserved = (!args.print_config).then(|| ports::choose(&mut settings)).transpose()?;
    let has_default_dir = settings.data_dir.is_none();
    let ignored_membership = settings.ignored_membership().map(str::to_owned);
    let mut config = ServeConfig::resolve(settings)?;
    config.is_restored = args.restored;
    if backup::is_incomplete(&config.data_dir) {
        return Err(Failure::new(format!(
            "{} contains an incomplete restore; run kontiki snapshot restore again",
            config.data_dir.display()
        )));
    }
    server::check_initial(&config).map_err(failure)?;
    // With the same settings, etcd would not have started as an empty cluster of its own.
    if !server::has_log(&config).map_err(failure)? {
        let dir = format!("{}.etcd", config.name);
        if has_default_dir && std::path::Path::new(&dir).join("member").is_dir() {
            return Err(failure(ServeError::EtcdData { dir }));
        }
        if let Some(warning) = ignored_membership {
            return Err(Failure::usage(format!("cannot found a cluster, because {warning}")));
        }
    }
    if args.print_config {
        for warning in &config.warnings {
            print_warning(warning);
        }
        let text = toml::to_string(&config.to_settings())
            .map_err(|error| Failure::new(format!("cannot print the configuration: {error}")))?;
        return show(text.as_bytes());
    }
    logging::start(&config)?;
    tracing::info!(version = env!("CARGO_PKG_VERSION"), "starting Kontiki");
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    warn_about_unknown_variables();

    if args.stop_with_stdin {
        resume_when_supervisor_exits();
    }
    raise_open_files_limit();
    let runtime = serving_runtime().enable_all().build();
    let runtime = runtime
        .map_err(|error| Failure::new(format!("cannot start the async runtime: {error}")))?;
    let outcome = runtime.block_on(serve(config, args.stop_with_stdin));
    // Do not wait for a blocking read of standard input.
    runtime.shutdown_background();
    outcome.map(|()| ExitCode::SUCCESS)
}

/// Raises the soft limit of open files to the hard limit, because each client connection uses a
/// file descriptor. The default soft limit is low only for programs that use `select`.
fn raise_open_files_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(%error, "cannot raise the open files limit");
    }
}

/// Returns the runtime for a server. With few cores it has a single thread, because passing
/// requests between threads would cost more than it saves.
pub fn serving_runtime() -> tokio::runtime::Builder {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if cores > SINGLE_THREAD_CORES_MAX {
        tokio::runtime::Builder::new_multi_thread()
    } else {
        tokio::runtime::Builder::new_current_thread()
    }
}

/// Runs the node until a signal, or the end of standard input, stops it.
async fn serve(config: ServeConfig, stop_with_stdin: bool) -> Result<(), Failure> {
    let stop = async move {
        if stop_with_stdin {
            tokio::select! {
                () = stop_requested() => {}
                () = stdin_ended() => {}
            }
        } else {
            stop_requested().await;
        }
        tracing::info!("stopping");
    };
    server::run_as_service(config, stop).await.map_err(failure)
}

/// Adds the exit code, and replaces the calls that the engine advises by commands.
fn failure(error: ServeError) -> Failure {
    const TO_REPLACE: &str = "Run kontiki member replace";

    let text = error.to_string();
    let facts = without_calls(&text);
    match &error {
        ServeError::Config(_)
        | ServeError::EtcdData { .. }
        | ServeError::Certificate(_)
        | ServeError::AuthToken(_) => Failure::usage(error),
        ServeError::Stopped(StopReason::Removed) => Failure::new(error).with_code(REMOVED),
        ServeError::Stopped(StopReason::WrongDisk(_)) => {
            Failure::new(format!("{facts}. {TO_REPLACE}, or kontiki member add for a new node"))
                .with_code(REPLACE)
        }
        ServeError::Stopped(StopReason::MajorityRestored) => {
            Failure::new(format!("{facts}. Run kontiki recover")).with_code(REPLACE)
        }
        ServeError::Stopped(StopReason::RunsTwice(_))
        | ServeError::SecondCluster(_)
        | ServeError::Corrupt => Failure::new(error).with_code(REPLACE),
        ServeError::Start(cause) => match cause.kind() {
            StartErrorKind::Settings | StartErrorKind::NoLog => Failure::usage(error),
            StartErrorKind::Contradiction => Failure::new(error).with_code(REPLACE),
            StartErrorKind::Removed => Failure::new(error).with_code(REMOVED),
            StartErrorKind::NotMember => Failure::new(format!(
                "{facts}. Add the node with kontiki member add, and start it with \
                 --initial-cluster-state=existing"
            )),
            StartErrorKind::VoteLost => Failure::new(format!("{facts}. {TO_REPLACE}")),
            StartErrorKind::DiskLost => Failure::new(format!(
                "{facts}. {TO_REPLACE}; to keep its URL, use kontiki member remove and add instead"
            ))
            .with_code(REPLACE),
            _ => Failure::new(error),
        },
        _ => Failure::new(error),
    }
}

/// Returns a message of the engine up to the first clause that advises a method of the library.
fn without_calls(message: &str) -> &str {
    let call = ["Builder::", "Handle::"].into_iter().filter_map(|name| message.find(name)).min();
    let clause = call.and_then(|call| message[..call].rfind([':', ';', ',']));
    clause.map_or(message, |clause| &message[..clause])
}

/// Waits for Ctrl-C or SIGTERM.
pub async fn stop_requested() {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        if let Ok(mut terminate) = signal(SignalKind::terminate()) {
            tokio::select! {
                _ = tokio::signal::ctrl_c() => {}
                _ = terminate.recv() => {}
            }
            return;
        }
    }
    // Without a handler, the signal terminates the process.
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Lets the kernel send SIGCONT when the supervisor exits. A node paused with SIGSTOP would
/// otherwise never notice the end of its standard input.
fn resume_when_supervisor_exits() {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Signal, set_parent_process_death_signal};
        // Ignore errors: they only matter for a node that is paused at that moment.
        let _ = set_parent_process_death_signal(Some(Signal::CONT));
    }
}

/// Waits for the end of standard input, which means that the supervisor has exited. Terminates the
/// process if the node does not stop within [`ORPHAN_STOP_MAX`].
async fn stdin_ended() {
    let mut stdin = tokio::io::stdin();
    let mut ignored = [0; 64];
    while matches!(stdin.read(&mut ignored).await, Ok(1..)) {}
    tracing::warn!("the supervisor has exited, so this node stops");
    std::thread::spawn(|| {
        std::thread::sleep(ORPHAN_STOP_MAX);
        print_error(format!("the node did not stop within {ORPHAN_STOP_MAX:?}"));
        crate::output::flush();
        std::process::exit(1);
    });
}

/// Warns about `KONTIKI_…` and `ETCD_…` variables that match no setting, as etcd does.
fn warn_about_unknown_variables() {
    let command = super::Cli::command();
    let serve = command.find_subcommand("serve");
    let etcd_variables: Vec<String> = serve
        .into_iter()
        .flat_map(|serve| serve.get_arguments().flat_map(long_names))
        .map(etcd_variable)
        .collect();
    let known: Vec<_> = command
        .get_subcommands()
        .flat_map(|command| command.get_arguments().filter_map(|arg| arg.get_env()))
        .collect();
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        let is_unknown = match () {
            () if text.starts_with("KONTIKI_") => !known.contains(&name.as_os_str()),
            () if text.starts_with(ETCD_PREFIX) => {
                !etcd_variables.iter().any(|known| *known == text) && !is_ignored_variable(&text)
            }
            () => false,
        };
        if is_unknown {
            tracing::warn!(name = %name.display(), "unknown environment variable");
        }
    }
}

#[cfg(test)]
mod tests {
    use kontiki::StartError;

    use super::*;

    #[test]
    fn advises_commands_instead_of_methods() {
        let text = "this node can only join: start all nodes with Builder::auto_join, or, with \
                    Handle::change_membership, add it first";
        let error = ServeError::Start(StartError::new(StartErrorKind::NotMember, text));
        let message = failure(error).to_string();
        assert!(
            message.starts_with("this node can only join. Add the node with kontiki"),
            "{message}"
        );

        let text = "a new member must replace it, which Builder::rejoin arranges";
        let message = failure(ServeError::Stopped(StopReason::WrongDisk(text.into()))).to_string();
        assert!(message.contains("must replace it. Run kontiki member replace"), "{message}");
    }
}
