//! The watchdog: the parent of the program, which stops it by the clock.
//!
//! The watchdog needs neither the network nor the candidate to act. The program stays in
//! the candidate's process group, so that it can use the terminal. The watchdog leaves that group,
//! so that Ctrl-Z and signals to the whole group do not reach it.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kontiki_client::concurrency::clock::BootInstant;
use rustix::fs::Mode;
use rustix::process::{Pid, Signal, WaitStatus};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::sleep;

use super::link::{Ending, Link, Order, WATCHDOG_NAME};
use super::program;
use super::signals::{self, Signals};
use super::tree::Tree;
use crate::cli::{Failure, block_on};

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
    child_ended: unix::Signal,
    grace: Duration,
}

/// Runs the watchdog. The program gets `umask`.
pub(crate) fn run(args: WatchdogArgs, umask: Mode) -> Result<ExitCode, Failure> {
    rustix::process::umask(umask);
    // Ignore the error: the name is only for lists of processes.
    let _ = std::fs::write("/proc/self/comm", WATCHDOG_NAME);
    block_on(async {
        // A service manager sends SIGTERM to all processes. The candidate decides what follows.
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
            return self.link.send(&Ending::NotStarted).await;
        }
        let ending = match program::start(command, token, &key) {
            Ok(program) => {
                // Cannot fail: this process does not lead its process group.
                let _ = rustix::process::setsid();
                self.supervise(program, deadline).await?
            }
            Err(error) => Ending::CannotStart(error),
        };
        self.link.send(&ending).await
    }

    /// Returns when no process of the program is left; with `None` if the candidate has ended.
    async fn supervise(&mut self, program: Pid, mut deadline: BootInstant) -> Option<Ending> {
        let mut ending = None;
        let mut stop_at: Option<BootInstant> = None;
        let mut is_terminating = false;
        loop {
            let now = BootInstant::now();
            if now >= deadline {
                ending.get_or_insert(Ending::Expired);
                stop_at = Some(stop_at.map_or(deadline, |at| at.min(deadline)));
            }
            let reaped = self.tree.reap(program);
            if let Some(status) = reaped.status {
                ending.get_or_insert(Ending::from(status));
                stop_at = Some(stop_at.map_or(now, |at| at.min(now)));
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
                    // The program may have started further processes since the first signal.
                    if !is_terminating || reaped.status.is_some() {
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
                    Some(Order::Stop { at_us }) => {
                        stop_at.get_or_insert(BootInstant::from_micros(at_us));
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

impl From<WaitStatus> for Ending {
    fn from(status: WaitStatus) -> Self {
        let code = status.exit_status().and_then(|code| u8::try_from(code).ok());
        let exited = Self::Exited(code.unwrap_or(u8::MAX));
        status.terminating_signal().map_or(exited, Self::Signalled)
    }
}
