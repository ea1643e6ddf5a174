//! The watchdog: the parent of the program, which stops it by the clock.
//!
//! The watchdog needs neither the network nor the candidate to act. The candidate, the watchdog and the
//! program each have their own process group. So a signal to the candidate's group reaches the program
//! only through the watchdog, and `kill 0` in the program reaches neither of the others.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kontiki_client::concurrency::clock::BootInstant;
use rustix::fs::Mode;
use rustix::process::{Pid, Signal, WaitStatus, kill_process, kill_process_group};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::sleep;

use super::link::{Ending, Link, Order, WATCHDOG_NAME};
use super::program;
use super::signals::{self, Broadcasts, FOR_TERMINAL};
use super::terminal::Terminal;
use super::tree::Tree;
use crate::cli::failure::print_warning;
use crate::cli::{Failure, block_on};
use crate::output;

/// The longest time without a look at the clock. Timers stand still while the machine is suspended.
const TICK: Duration = Duration::from_millis(100);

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
    broadcasts: Broadcasts,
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
        let broadcasts = Broadcasts::listen()?;
        let child_ended = signals::listen_for(SignalKind::child())?;
        let tree = Tree::adopt()?;
        if let Some(link) = Link::to_candidate(&args.address).await {
            let grace = Duration::from_micros(args.grace_us);
            Watchdog { link, tree, broadcasts, child_ended, grace }.run(&args.command).await;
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
            return self.link.send(&Ending::NotStarted).await;
        }
        self.broadcasts.clear();
        let ending = match program::start(command, token, &key) {
            Ok(program) => self.supervise(program, deadline).await?,
            Err(error) => Ending::CannotStart(error),
        };
        self.link.send(&ending).await
    }

    /// Returns when no process of the program is left; with `None` if the candidate has ended.
    async fn supervise(&mut self, program: Pid, mut deadline: BootInstant) -> Option<Ending> {
        let terminal = Terminal::open(program);
        let mut ending = None;
        let mut stop_at = None;
        let mut is_terminating = false;
        let mut has_ended = false;
        loop {
            let now = BootInstant::now();
            if now >= deadline {
                ending.get_or_insert(Ending::Expired);
                advance(&mut stop_at, deadline);
            }
            let reaped = self.tree.reap(program);
            let ended = reaped.status.filter(|status| !status.stopped());
            if let (Some(status), Some(terminal)) = (reaped.status, &terminal) {
                terminal.on_change(status);
            }
            if let Some(status) = ended {
                has_ended = true;
                ending.get_or_insert(Ending::from(status));
                // A child may still be writing the output of the program.
                advance(&mut stop_at, now + self.grace);
            }
            if reaped.is_empty {
                return ending;
            }
            let next = match stop_at {
                Some(at) if now >= at + self.grace => {
                    self.tree.signal(Signal::KILL);
                    now + TICK
                }
                Some(at) if now >= at => {
                    if has_ended && !is_terminating {
                        print_warning(
                            "stopping the processes that the program has left; to give them longer, raise --grace",
                        );
                    }
                    // The program may have started further processes since the first signal.
                    if !is_terminating || ended.is_some() {
                        self.tree.terminate();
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
                    Some(Order::Stop { signal, is_ctrl_c }) => {
                        let delay = self.on_stop(program, signal, is_ctrl_c && !has_ended);
                        advance(&mut stop_at, BootInstant::now() + delay);
                    }
                    Some(Order::Pass { signal }) if FOR_TERMINAL.map(Signal::as_raw).contains(&signal) => {
                        terminal.iter().for_each(Terminal::on_caller_suspended);
                    }
                    // After the end of the program, another process may have its id.
                    Some(Order::Pass { .. }) if has_ended => {}
                    Some(Order::Pass { signal }) => self.pass(program, signal),
                    Some(Order::Start { .. }) | None => break,
                },
                _ = self.child_ended.recv() => {}
                () = sleep(next.remaining().min(TICK)) => {}
            }
        }
        self.tree.kill().await;
        None
    }

    /// Returns the time until SIGTERM. A program that has the signal too may first end by itself, because
    /// many programs take a second signal as a demand to abort.
    fn on_stop(&self, program: Pid, signal: i32, is_ctrl_c: bool) -> Duration {
        if is_ctrl_c {
            self.pass(program, signal);
        }
        let is_broadcast =
            Signal::from_named_raw(signal).is_some_and(|signal| self.broadcasts.take(signal));
        if is_ctrl_c || is_broadcast { self.grace } else { Duration::ZERO }
    }

    /// Passes a signal on, unless the program has got it too.
    fn pass(&self, program: Pid, signal: i32) {
        // Ignore errors: the program has ended.
        let _ = match Signal::from_named_raw(signal) {
            Some(signal) if self.broadcasts.take(signal) => return,
            // These would end the children of the program, which do not expect them.
            Some(signal @ (Signal::USR1 | Signal::USR2)) => kill_process(program, signal),
            Some(signal) => kill_process_group(program, signal),
            None => return,
        };
    }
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
