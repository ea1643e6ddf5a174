//! Lends the terminal to the program.
//!
//! The program has a process group of its own, so the kernel stops it when it first reads the terminal
//! or changes its modes. Only then does it become the foreground. Until then, Ctrl-C reaches the calling
//! script. Another command of the pipeline, such as a pager, gets the terminal back in the same way.

use std::fs::File;

use nix::sys::signal::{SigSet, Signal::SIGTTOU};
use nix::unistd::{tcgetpgrp, tcsetpgrp};
use rustix::process::{Pid, Signal, WaitStatus, getpgid, getpgrp, getppid, kill_process_group};

use super::signals::FOR_TERMINAL;

/// The controlling terminal, as the watchdog sees it. Dropping it returns the terminal to the caller.
pub(super) struct Terminal {
    file: File,
    /// The process group of the candidate, and of the script that has called it.
    caller: Pid,
    program: Pid,
}

impl Terminal {
    /// Returns `None` if there is no terminal. Call it after the start of the program, which must not
    /// inherit the blocked signal.
    pub(super) fn open(program: Pid) -> Option<Self> {
        let file = File::open("/dev/tty").ok()?;
        // Otherwise the kernel would stop the watchdog when it changes the foreground.
        SigSet::from(SIGTTOU).thread_block().ok()?;
        Some(Self { file, caller: getpgid(Some(getppid()?)).ok()?, program })
    }

    /// Reacts to a signal that has suspended or ended the program.
    pub(super) fn on_change(&self, status: WaitStatus) {
        if let Some(signal) = status.stopping_signal().and_then(Signal::from_named_raw) {
            self.on_suspended(signal);
        }
        // The caller must learn of a Ctrl-C that has reached only the program.
        let is_interrupted = status.terminating_signal() == Some(Signal::INT.as_raw());
        if is_interrupted && self.pass(self.program, self.caller) {
            let _ = kill_process_group(self.caller, Signal::INT);
        }
    }

    /// Continues a command in the caller's group that needs the terminal, or suspends a job in the background.
    pub(super) fn on_caller_suspended(&self) {
        self.pass(self.program, self.caller);
        let has_terminal = foreground(&self.file) == Some(self.caller);
        let _ =
            kill_process_group(self.caller, if has_terminal { Signal::CONT } else { Signal::TSTP });
    }

    fn on_suspended(&self, signal: Signal) {
        let needs_terminal = FOR_TERMINAL.contains(&signal);
        // Ignore errors: the group has ended.
        if needs_terminal && self.pass(self.caller, self.program) {
            let _ = kill_process_group(self.program, Signal::CONT);
        } else if needs_terminal || (signal == Signal::TSTP && self.pass(self.program, self.caller))
        {
            // The shell must see its job as stopped.
            let _ = kill_process_group(self.caller, Signal::TSTP);
        }
    }

    /// Changes the foreground, if `from` is the foreground.
    fn pass(&self, from: Pid, to: Pid) -> bool {
        let to = nix::unistd::Pid::from_raw(to.as_raw_pid());
        foreground(&self.file) == Some(from) && tcsetpgrp(&self.file, to).is_ok()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.pass(self.program, self.caller);
    }
}

/// Returns true if a terminal sends Ctrl-C to the process group of this process.
pub(super) fn is_in_foreground() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| foreground(&terminal) == Some(getpgrp()))
}

fn foreground(terminal: &File) -> Option<Pid> {
    Pid::from_raw(tcgetpgrp(terminal).ok()?.as_raw())
}
