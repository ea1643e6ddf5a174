//! The signals that a candidate handles, and what each of them asks for.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use rustix::process::{Signal, getpgrp, getpid, getsid};
use signal_hook::low_level::{emulate_default_handler, raise};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::timeout;

use crate::cli::Failure;

/// The time in which a service manager signals all processes of a service, one after the other.
pub(super) const SPREAD: Duration = Duration::from_millis(50);

/// The signals that stop the program.
pub(super) const STOPS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::HUP];
/// The signals that are passed on to the program.
const PASSED: [Signal; 5] = [Signal::QUIT, Signal::USR1, Signal::USR2, Signal::TSTP, Signal::WINCH];

/// The signals that say that another command of the pipeline needs the terminal.
pub(super) const FOR_TERMINAL: [Signal; 2] = [Signal::TTIN, Signal::TTOU];

/// The signals of a candidate.
pub(super) struct Signals {
    listeners: Vec<(Signal, unix::Signal)>,
    stop: Option<Signal>,
}

/// The signals of a watchdog. Nobody has a reason to signal the watchdog alone, so the program has got
/// each of them too.
pub(super) struct Broadcasts(Vec<(Signal, Arc<AtomicBool>)>);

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

    /// Waits for a signal. Cancel safe.
    pub(super) async fn next(&mut self) -> Signal {
        let signal = poll_fn(|context| {
            for (signal, listener) in &mut self.listeners {
                if listener.poll_recv(context).is_ready() {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        });
        let signal = signal.await;
        if STOPS.contains(&signal) {
            self.stop.get_or_insert(signal);
        }
        signal
    }

    /// Runs `work` until a signal asks for a stop. Use it while no program runs.
    pub(super) async fn or_stop<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.until_stop() => None,
            output = work => Some(output),
        }
    }

    /// Waits briefly for a request to stop, which may have reached the program first.
    pub(super) async fn await_late_stop(&mut self) {
        let _ = timeout(SPREAD, self.until_stop()).await;
    }

    async fn until_stop(&mut self) {
        while self.stop.is_none() {
            match self.next().await {
                Signal::QUIT => self.stop = Some(Signal::QUIT),
                Signal::TSTP | Signal::TTIN | Signal::TTOU => suspend(),
                _ => {}
            }
        }
    }
}

impl Broadcasts {
    /// Installs handlers, so that these signals no longer end the process.
    pub(super) fn listen() -> Result<Self, Failure> {
        let mut flags = Vec::new();
        for signal in handled() {
            // The handler itself sets the flag, so the flag cannot lag behind an order.
            let flag = Arc::default();
            signal_hook::flag::register(signal.as_raw(), Arc::clone(&flag)).map_err(failure)?;
            flags.push((signal, flag));
        }
        Ok(Self(flags))
    }

    /// Forgets the signals so far, which cannot have reached a program that starts now.
    pub(super) fn clear(&self) {
        self.0.iter().for_each(|(_, flag)| flag.store(false, Ordering::SeqCst));
    }

    /// Returns whether the signal has arrived since the last call.
    pub(super) fn take(&self, signal: Signal) -> bool {
        self.0.iter().any(|(known, flag)| *known == signal && flag.swap(false, Ordering::SeqCst))
    }
}

pub(super) fn listen_for(kind: SignalKind) -> Result<unix::Signal, Failure> {
    unix::signal(kind).map_err(failure)
}

/// Suspends this process as Ctrl-Z does, and returns when it is continued.
pub(super) fn suspend() {
    // No shell would continue the first process group of a session.
    if getsid(None).is_ok_and(|session| session != getpgrp()) {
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
        .chain(FOR_TERMINAL)
        .filter(move |&signal| is_always_handled(signal) || !is_ignored(signal))
}

fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
}

fn failure(error: std::io::Error) -> Failure {
    Failure::new(format!("cannot handle signals: {error}"))
}
