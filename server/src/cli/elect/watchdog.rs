//! The watchdog: the parent of the program, which stops it by the clock.
//!
//! The watchdog needs neither the network nor the candidate to act. It starts the program in the
//! process group of the [witness](mod@super::witness), and then leaves for a session of its own, where
//! neither Ctrl-Z nor a signal to a group reaches it.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kontiki_client::concurrency::clock::BootInstant;
use rustix::fs::Mode;
use rustix::process::{Signal, WaitStatus, setsid};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::sleep;

use super::link::{Ending, Link, Order, Report, WATCHDOG_NAME};
use super::process::Process;
use super::program::{self, Program};
use super::signals::{self, Signals};
use super::tree::Tree;
use crate::cli::failure::print_warning;
use crate::cli::{Failure, block_on};
use crate::output;

/// The longest time without a look at the clock. Timers stand still while the machine is suspended.
const TICK: Duration = Duration::from_millis(100);
const LEFT_BEHIND: &str = "stopping the processes that the program has left; to give them longer, raise \
    --grace, and to keep a daemon, start it with exec or without a wrapper";

#[derive(Args)]
pub(crate) struct WatchdogArgs {
    address: String,
    grace_us: u64,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

struct Watchdog {
    link: Link,
    tree: Tree,
    child_ended: unix::Signal,
    grace: Duration,
}

/// Runs the watchdog. The program gets `umask`.
pub(crate) fn run(args: WatchdogArgs, umask: Mode) -> Result<ExitCode, Failure> {
    rustix::process::umask(umask);
    // Ignore the error: the name is only for lists of processes.
    let _ = std::fs::write("/proc/self/comm", WATCHDOG_NAME);
    output::queue_stderr();
    block_on(async {
        // A service manager signals all processes. The candidate decides what follows.
        let _ignored = Signals::listen()?;
        let child_ended = signals::listen_for(SignalKind::child())?;
        let tree = Tree::adopt()?;
        if let Some(link) = Link::to_candidate(&args.address).await {
            let grace = Duration::from_micros(args.grace_us);
            Watchdog { link, tree, child_ended, grace }.run(&args.command).await;
        }
        Ok(ExitCode::SUCCESS)
    })?
}

impl Watchdog {
    /// Runs the program when the candidate leads, and reports its end.
    async fn run(mut self, command: &[OsString]) -> Option<()> {
        let Order::Start { token, key, deadline_us } = self.link.receive().await? else {
            return None;
        };
        let deadline = BootInstant::from_micros(deadline_us);
        if deadline.remaining().is_zero() {
            return self.link.send(&Report::Ended(Ending::NotStarted)).await;
        }
        let ending = match program::start(command, token, &key) {
            Ok(program) => {
                let _ = setsid(); // Cannot fail: this process does not lead its group.
                self.link.send(&Report::Started { pid: program.pid.as_raw_pid() }).await;
                self.supervise(program, deadline).await?
            }
            Err(error) => Ending::CannotStart(error),
        };
        self.link.send(&Report::Ended(ending)).await
    }

    /// Returns when no process of the program is left; with `None` if the candidate has ended.
    async fn supervise(
        &mut self,
        mut program: Program,
        mut deadline: BootInstant,
    ) -> Option<Ending> {
        let mut ending = None;
        let mut stop_at = None;
        let mut is_terminating = false;
        let mut ended_at = None;
        let mut to_pass: Option<(Signal, Option<Process>)> = None;
        loop {
            let now = BootInstant::now();
            if now >= deadline {
                if stop_at.is_none() && daemon_of(&program, ending.as_ref()).is_some() {
                    ending = None;
                }
                ending.get_or_insert(Ending::Expired);
                advance(&mut stop_at, deadline);
            }
            let reaped = self.tree.reap(program.pid, || {
                if ended_at.is_none() {
                    program.observe();
                }
            });
            if let Some(status) = reaped.status {
                ended_at = Some(now);
                ending.get_or_insert(Ending::from(status));
            }
            if reaped.is_empty {
                return ending;
            }
            // Only now is it known whether the program has turned into a daemon.
            if let Some((signal, reached_group)) = to_pass.take() {
                let daemon = daemon_of(&program, ending.as_ref());
                // After the end of the program, another process may have its id.
                if let Some(receiver) = daemon.as_ref().or(ended_at.is_none().then_some(&program)) {
                    receiver.pass(signal, reached_group.as_ref(), &self.tree);
                }
            }
            // Until then, a child may still be writing the output of the program.
            if stop_at.is_none() && ended_at.is_some_and(|at| now >= at + self.grace) {
                match daemon_of(&program, ending.as_ref()) {
                    Some(daemon) => {
                        program = daemon;
                        ending = None;
                        ended_at = None;
                    }
                    None => {
                        print_warning(LEFT_BEHIND);
                        stop_at = Some(now);
                    }
                }
            }
            let next = match stop_at {
                Some(at) if now >= at + self.grace => {
                    self.tree.send_kill();
                    now + TICK
                }
                Some(at) if now >= at => {
                    // The program may have started further processes since the first signal.
                    if !is_terminating || reaped.status.is_some() {
                        self.tree.terminate((at + self.grace).remaining() / 2).await;
                    }
                    is_terminating = true;
                    at + self.grace
                }
                Some(at) => at.min(deadline),
                None => deadline,
            };
            tokio::select! {
                biased;
                order = self.link.receive() => match order {
                    Some(Order::Extend { deadline_us }) => {
                        deadline = BootInstant::from_micros(deadline_us);
                    }
                    Some(Order::Stop { is_signalled }) => {
                        // Many programs take a second signal as a demand to abort.
                        let delay = if is_signalled { self.grace } else { Duration::ZERO };
                        advance(&mut stop_at, BootInstant::now() + delay);
                    }
                    Some(Order::Pass { signal, reached_group }) => {
                        to_pass = Signal::from_named_raw(signal).map(|signal| (signal, reached_group));
                    }
                    Some(Order::Start { .. }) | None => break,
                },
                _ = self.child_ended.recv() => {}
                () = sleep(next.remaining().min(TICK)) => {}
            }
        }
        self.tree.kill().await;
        None
    }
}

/// Returns the daemon that continues a program which has ended in this way.
fn daemon_of(program: &Program, ending: Option<&Ending>) -> Option<Program> {
    matches!(ending, Some(Ending::Exited(0))).then(|| program.daemon()).flatten()
}

/// Moves the time of the stop to `at`, unless it is earlier already.
fn advance(stop_at: &mut Option<BootInstant>, at: BootInstant) {
    *stop_at = Some(stop_at.map_or(at, |earlier| earlier.min(at)));
}

impl From<WaitStatus> for Ending {
    fn from(status: WaitStatus) -> Self {
        let code = status.exit_status().and_then(|code| u8::try_from(code).ok());
        let exited = Self::Exited(code.unwrap_or(u8::MAX));
        status.terminating_signal().map_or(exited, Self::Signalled)
    }
}
