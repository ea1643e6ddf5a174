//! The signals that ask a candidate to stop: SIGTERM, SIGINT and SIGHUP.

use std::future::poll_fn;
use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::cli::Failure;

pub(super) struct Signals {
    listeners: Vec<(Signal, unix::Signal)>,
    received: Option<Signal>,
}

impl Signals {
    /// Installs handlers, so that these signals no longer end the process.
    pub(super) fn listen() -> Result<Self, Failure> {
        // A handler would undo `nohup`, for the program too.
        let hangup = (!is_ignored(Signal::HUP)).then_some(Signal::HUP);
        let mut listeners = Vec::new();
        for signal in [Signal::TERM, Signal::INT].into_iter().chain(hangup) {
            listeners.push((signal, listen_for(SignalKind::from_raw(signal.as_raw()))?));
        }
        Ok(Self { listeners, received: None })
    }

    /// Returns the signal that [`stop`](Self::stop) has returned.
    pub(super) fn received(&self) -> Option<Signal> {
        self.received
    }

    /// Waits for the first signal, unless it has arrived already. Cancel safe.
    pub(super) async fn stop(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, listener) in &mut self.listeners {
                if listener.poll_recv(context).is_ready() {
                    self.received.get_or_insert(*signal);
                }
            }
            self.received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Runs `work` until a signal arrives.
    pub(super) async fn or_stop<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.stop() => None,
            output = work => Some(output),
        }
    }
}

pub(super) fn listen_for(kind: SignalKind) -> Result<unix::Signal, Failure> {
    unix::signal(kind).map_err(|error| Failure::new(format!("cannot handle signals: {error}")))
}

/// Returns true if a terminal sends Ctrl-C to the process group of this process.
pub(super) fn is_in_foreground() -> bool {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // See proc_pid_stat(5). The name before these fields may contain any character.
    let fields: Vec<_> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    matches!(fields[..], [_, _, group, _, _, foreground, ..] if group == foreground)
}

fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
}
