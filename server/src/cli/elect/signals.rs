//! The signals that a candidate handles, and what each of them asks for.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use rustix::process::{Signal, getpid};
use signal_hook::low_level::{emulate_default_handler, raise};
use tokio::signal::unix::{self, SignalKind};

use super::process::Process;
use super::witness::has_terminal;
use crate::cli::Failure;

/// The time in which a service manager signals all processes of a service, one after the other.
pub(super) const SPREAD: Duration = Duration::from_millis(50);

/// The signals that stop the program.
pub(super) const STOPS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::HUP];
/// The signals that are passed on to the program.
const PASSED: [Signal; 4] = [Signal::QUIT, Signal::USR1, Signal::USR2, Signal::WINCH];

/// The signals of a candidate.
pub(super) struct Signals {
    listeners: Vec<(Signal, unix::Signal)>,
    stop: Option<Signal>,
}

impl Signals {
    /// Installs handlers, so that these signals no longer end the process.
    pub(super) fn listen() -> Result<Self, Failure> {
        let mut listeners = Vec::new();
        for signal in handled() {
            listeners.push((signal, listen_for(SignalKind::from_raw(signal.as_raw()))?));
        }
        Ok(Self { listeners, stop: None })
    }

    /// Returns the first signal that has asked for a stop.
    pub(super) fn stop(&self) -> Option<Signal> {
        self.stop
    }

    /// Notes a signal if it is the first one that asks for a stop.
    pub(super) fn note(&mut self, signal: Signal) {
        if STOPS.contains(&signal) {
            self.stop.get_or_insert(signal);
        }
    }

    /// Waits for a signal. Cancel safe.
    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, listener) in &mut self.listeners {
                if listener.poll_recv(context).is_ready() {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Runs `work` until a signal asks for a stop. Use it while no program runs.
    pub(super) async fn or_stop<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.until_stop() => None,
            output = work => Some(output),
        }
    }

    async fn until_stop(&mut self) {
        while self.stop.is_none() {
            match self.next().await {
                Signal::QUIT => self.stop = Some(Signal::QUIT),
                Signal::TSTP => suspend(),
                signal => self.note(signal),
            }
        }
    }
}

pub(super) fn listen_for(kind: SignalKind) -> Result<unix::Signal, Failure> {
    unix::signal(kind).map_err(failure)
}

/// Suspends this process as Ctrl-Z does, and returns when it is continued.
pub(super) fn suspend() {
    // No shell would continue the first process group of a session.
    if Process::own().facts().is_some_and(|own| own.session != own.group) {
        let _ = raise(Signal::STOP.as_raw());
    }
}

/// Ends this process by SIGINT. A shell continues its script after any exit code, even 130.
///
/// Returns in process 1, which cannot be ended by its own signals.
pub(super) fn die_of_interrupt() {
    if !getpid().is_init() {
        let _ = emulate_default_handler(Signal::INT.as_raw());
    }
}

fn handled() -> impl Iterator<Item = Signal> {
    // A handler would undo `nohup`, for the program too. Shells ignore SIGINT and SIGQUIT for every
    // command that a script runs in the background, so that says nothing about the user's wish.
    let is_always_handled = |signal| [Signal::TERM, Signal::INT, Signal::QUIT].contains(&signal);
    STOPS
        .into_iter()
        .chain(PASSED)
        // With a terminal, the kernel suspends the whole job.
        .chain((!has_terminal()).then_some(Signal::TSTP))
        .filter(move |&signal| is_always_handled(signal) || !is_ignored(signal))
}

fn is_ignored(signal: Signal) -> bool {
    let mask =
        Process::own().status("SigIgn").and_then(|mask| u128::from_str_radix(&mask, 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
}

fn failure(error: std::io::Error) -> Failure {
    Failure::new(format!("cannot handle signals: {error}"))
}
