//! The commands `kontiki elect` and `kontiki lock`: run a program on one machine at a time.
//!
//! ```text
//!   store ◀── renewals ── candidate ── deadlines ──▶ watchdog ──▶ program ──▶ its children
//! ```
//! The candidate holds the lease, and passes each new deadline to the watchdog, a second process.
//! The watchdog stops the program if the candidate is frozen, disconnected or killed. The candidate
//! does so if the watchdog is frozen or killed. It releases the lease only when no process is left.
//! A third process, the [witness](mod@witness), tells the candidate which signals the program has got too.
//!
//! ```text
//!   last granted renewal was sent       deadline: SIGTERM   SIGKILL   the lease may expire
//!   ├───────────────────────────────────────────┼── grace ──┼─ TTL/10 ─┤
//!   ├──────────────────────────────── TTL ─────────────────────────────┤
//! ```

mod candidate;
mod holders;
mod link;
mod lock;
mod metrics;
mod process;
mod program;
mod signals;
mod tree;
mod watchdog;
mod witness;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use kontiki_client::concurrency::SessionOptions;
use rustix::fs::Mode as Umask;
use rustix::process::Signal;

use super::{Connect, Failure, block_on, seconds};
use crate::output;
use crate::store::LOCK_MARK;
use candidate::{Candidate, Exit};
use lock::LockOptions;
pub(super) use watchdog::{WatchdogArgs, run as watchdog};
pub(super) use witness::run as witness;

/// The shortest time to live, in seconds. With less, one slow renewal would stop the program.
const TTL_MIN: u64 = 2;
const TTL_MAX: u64 = 86_400;

const DETAILS: &str = "\
The program starts with its fencing token in KONTIKI_FENCING_TOKEN, and the key that holds the \
leadership in KONTIKI_FENCING_KEY. If the lease cannot be renewed, the program and its children \
get SIGTERM and then SIGKILL before it can expire. `elect` then campaigns again, and `lock` exits \
with 75.

When the program ends, its remaining children have --grace to end too, and are then stopped. \
If it has detached as a daemon instead, the command waits for that. The next candidate takes over, \
and the exit code is that of the program, or 128 plus its signal.

SIGTERM, SIGHUP and SIGINT stop the program. If it dies of that, `elect` exits with 0; after \
SIGINT, both commands die of SIGINT. SIGQUIT, SIGUSR1 and SIGUSR2 are passed on.

Other exit codes: 1 the store cannot be used, 2 invalid arguments, 73 `lock --wait` has given up, \
126 the program cannot be started, 127 it does not exist.";

#[derive(Args)]
#[command(after_long_help = DETAILS)]
pub(super) struct ElectArgs {
    /// Name of the election or the lock; its keys begin with NAME/
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Program and arguments, which pass through no shell [default: show the holder and the queue]
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Time to live of the lease, in whole seconds: how long the others wait for a dead holder
    #[arg(long, value_name = "S", default_value_t = 10, value_parser = ttl)]
    ttl: u64,
    /// Time between SIGTERM and SIGKILL, in seconds; at most 0.4 of --ttl [default: 0.2 of --ttl]
    #[arg(long, value_name = "S", value_parser = seconds)]
    grace: Option<Duration>,
    /// Name under which others see this candidate [default: HOSTNAME:PID]
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Address at which to serve /metrics, over plain HTTP
    #[arg(long, value_name = "IP:PORT")]
    listen_metrics: Option<SocketAddr>,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct LockArgs {
    #[command(flatten)]
    options: LockOptions,
    #[command(flatten)]
    args: ElectArgs,
}

/// Decides what follows the loss of the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Campaigns again, and restarts the program.
    Elect,
    /// Exits: the program runs at most once.
    Lock,
}

/// The times of the diagram above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Timing {
    ttl: Duration,
    grace: Duration,
}

/// Runs `elect`. The program gets `umask`.
pub(super) fn elect(args: ElectArgs, umask: Umask) -> Result<ExitCode, Failure> {
    run(Mode::Elect, args, LockOptions::default(), umask)
}

/// Runs `lock`. The program gets `umask`.
pub(super) fn lock(
    LockArgs { options, args }: LockArgs,
    umask: Umask,
) -> Result<ExitCode, Failure> {
    run(Mode::Lock, args, options, umask)
}

/// Adds advice to the error about a program that no `--` precedes.
pub(super) fn advise(mut error: clap::Error) -> clap::Error {
    let command = std::env::args_os().nth(1).unwrap_or_default();
    if (command == "elect" || command == "lock")
        && error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(program)) = error.get(ContextKind::InvalidArg)
        && !program.starts_with('-')
    {
        let command = command.display();
        let advice = format!("put -- before the program: kontiki {command} NAME -- {program} …");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }
    error
}

fn run(
    mode: Mode,
    args: ElectArgs,
    options: LockOptions,
    umask: Umask,
) -> Result<ExitCode, Failure> {
    output::queue_stderr();
    let timing = Timing::new(args.ttl, args.grace)?;
    let Some(program) = args.command.first() else {
        if std::env::args_os().next_back().is_some_and(|last| last == "--") {
            return Err(Failure::usage(
                "no program follows --; name one, or leave out -- to show the holder",
            ));
        }
        return block_on(holders::show(&args.connect.client()?, &args.name))?;
    };
    program::check(program)?;
    let client = args.connect.client()?;
    rustix::process::umask(umask);
    let exit = block_on(async {
        if let Some(address) = args.listen_metrics {
            metrics::serve(address, client.clone()).await?;
        }
        Candidate::new(mode, client, timing, args, options)?.run().await
    })??;
    Ok(ExitCode::from(match exit {
        Exit::Code(code) => code,
        Exit::Interrupted => {
            output::flush();
            signals::die_of_interrupt();
            candidate::code_of_signal(Signal::INT.as_raw())
        }
    }))
}

impl ElectArgs {
    /// Returns the value that this candidate publishes.
    fn value(&self, mode: Mode) -> String {
        let id = self.id.clone().unwrap_or_else(|| {
            let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
            format!("{}:{}", host.trim(), std::process::id())
        });
        match mode {
            Mode::Elect => id,
            Mode::Lock => format!("{LOCK_MARK}{id}"),
        }
    }
}

impl Timing {
    fn new(ttl_s: u64, grace: Option<Duration>) -> Result<Self, Failure> {
        let ttl = Duration::from_secs(ttl_s);
        let grace = grace.unwrap_or(ttl / 5);
        // Half of the time to live must remain for renewals.
        if grace > ttl * 2 / 5 {
            let grace = grace.as_secs_f64();
            return Err(Failure::usage(format!(
                "--ttl {ttl_s} is too short for --grace {grace}, because the program must be \
                 stopped before the lease expires; pass --ttl {} or a shorter --grace",
                (grace * 2.5).ceil()
            )));
        }
        Ok(Self { ttl, grace })
    }

    /// Returns the options of a session that is lost when the program must get SIGTERM.
    fn session(self) -> SessionOptions {
        SessionOptions { ttl: self.ttl, margin: self.grace + self.reserve() }
    }

    /// Returns the time between SIGKILL and the expiry. It allows for a late watchdog, and for
    /// clocks that run at different speeds.
    fn reserve(self) -> Duration {
        self.ttl / 10
    }
}

fn ttl(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(seconds @ TTL_MIN..=TTL_MAX) => Ok(seconds),
        _ => Err(format!("expected a whole number of seconds from {TTL_MIN} to {TTL_MAX}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_and_a_tenth_of_the_ttl_precede_the_expiry() {
        let ms = Duration::from_millis;
        let margin = |ttl, grace| Timing::new(ttl, grace).ok().map(|it| it.session().margin);
        assert_eq!(margin(10, None), Some(ms(3000)));
        assert_eq!(margin(10, Some(ms(4000))), Some(ms(5000)));
        assert_eq!(margin(10, Some(ms(4001))), None);
        assert_eq!(margin(10, Some(Duration::MAX)), None);
    }
}
