//! Finds, starts and signals the user's program.

use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

use super::process::{Facts, Process};
use super::tree::Tree;
use crate::cli::Failure;

/// The programs that exist to start a daemon, with their names as the kernel shortens them.
const LAUNCHERS: [&str; 3] = ["setsid", "start-stop-daem", "daemonize"];

/// The program, as its parent sees it.
pub(super) struct Program {
    pub pid: Pid,
    /// Its directory in `/proc`, and the last facts from there.
    seen: Option<(Process, Facts)>,
}

/// The reason why a program cannot be started, with the exit code that shells use for it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StartError {
    message: String,
    code: u8,
}

/// Fails if `program` is no executable file. Otherwise, a candidate that waits would notice that
/// only when it has to take over.
pub(super) fn check(program: &OsStr) -> Result<(), StartError> {
    which::which(program).map(drop).map_err(|_| {
        let is_file = program.as_encoded_bytes().contains(&b'/') && Path::new(program).is_file();
        let kind = if is_file { io::ErrorKind::PermissionDenied } else { io::ErrorKind::NotFound };
        StartError::new(program, &kind.into())
    })
}

/// Starts the program with the process group and the standard streams of this process. The caller must
/// reap it.
pub(super) fn start(command: &[OsString], token: u64, key: &str) -> Result<Program, StartError> {
    // The allocator has disabled huge pages, and the program would inherit that.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(false);
    let spawn = |program: &mut Command| {
        program.env("KONTIKI_FENCING_TOKEN", token.to_string()).env("KONTIKI_FENCING_KEY", key);
        program.spawn()
    };
    let child = match spawn(Command::new(&command[0]).args(&command[1..])) {
        // As in execvp(3), the shell runs a script without `#!`. The arguments are not its code.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
            spawn(Command::new("/bin/sh").args(["-c", r#"exec "$0" "$@""#]).args(command))
        }
        child => child,
    };
    let child = child.map_err(|error| StartError::new(&command[0], &error))?;
    Ok(Program::of(Pid::from_child(&child)))
}

impl Program {
    fn of(pid: Pid) -> Self {
        let seen =
            Process::child(pid).and_then(|process| Some((process.clone(), process.facts()?)));
        Self { pid, seen }
    }

    /// Notes the name and the session of the program, which are gone once it is reaped.
    pub(super) fn observe(&mut self) {
        if let Some((process, seen)) = &mut self.seen
            && let Some(facts) = process.facts()
        {
            *seen = facts;
        }
    }

    /// Passes a signal on to the running program, unless it is in `reached_group`.
    pub(super) fn pass(&self, signal: Signal, reached_group: Option<&Process>, tree: &Tree) {
        let Some((program, _)) = &self.seen else { return };
        let Some(Facts { group, .. }) = program.facts() else { return };
        if reached_group == Some(&group) {
            return;
        }
        // These would end the children of the program, which do not expect them.
        let is_private = [Signal::USR1, Signal::USR2].contains(&signal);
        let is_in_group = |process: &Process| process.facts().is_some_and(|own| own.group == group);
        for process in tree.descendants() {
            if process == *program || (!is_private && is_in_group(&process)) {
                drop(process.send(signal)); // Ignore the error: it has ended.
            }
        }
    }

    /// Returns the daemon into which the ended program has turned: its own fork, or the job of a
    /// launcher, in a new session. A hidden process may be either.
    pub(super) fn daemon(&self) -> Option<Self> {
        // The fork of ssh only keeps a connection open for the next command.
        let (_, program) = self.seen.as_ref().filter(|(_, program)| program.name != "ssh")?;
        let is_daemon = |own: Facts| {
            // A daemon may extend its name.
            let is_own_fork = own.is_fork && own.name.starts_with(&program.name);
            (is_own_fork || own.is_hidden || LAUNCHERS.contains(&program.name.as_str()))
                && own.session != program.session
        };
        let mut orphans = Process::own().children().into_iter();
        orphans.find(|orphan| orphan.facts().is_some_and(is_daemon))?.pid().map(Self::of)
    }
}

impl StartError {
    fn new(program: &OsStr, error: &io::Error) -> Self {
        let program = Path::new(program);
        if error.kind() == io::ErrorKind::NotFound {
            let message = format!(
                "cannot find the program {program:?} or its interpreter; check its name and PATH, \
                 and for a command of the shell, pass sh -c COMMAND"
            );
            return Self { message, code: 127 };
        }
        let message = format!("cannot run {program:?}: {error}; check that it is executable");
        Self { message, code: 126 }
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        Self::new(error.message).with_code(error.code)
    }
}
