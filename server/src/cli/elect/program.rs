//! Finds and starts the user's program.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::Pid;
use serde::{Deserialize, Serialize};

use crate::cli::Failure;

/// The reason why a program cannot be started, with the exit code that shells use for it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StartError {
    message: String,
    code: u8,
}

/// Fails if `program` is no executable file. Otherwise, a candidate that waits would notice that
/// only when it has to take over.
pub(super) fn check(program: &OsStr) -> Result<(), StartError> {
    let paths: Vec<PathBuf> = match std::env::var_os("PATH") {
        _ if program.as_encoded_bytes().contains(&b'/') => vec![program.into()],
        Some(path) => std::env::split_paths(&path).map(|it| it.join(program)).collect(),
        // The C library has a default.
        None => return Ok(()),
    };
    let mut error = io::ErrorKind::NotFound;
    for path in paths.iter().filter(|path| path.is_file()) {
        match access(path, Access::EXEC_OK) {
            Ok(()) => return Ok(()),
            Err(errno) => error = errno.kind(),
        }
    }
    Err(StartError::new(program, &error.into()))
}

/// Starts the program in a process group of its own, with the standard streams of this process. The
/// caller must reap it.
pub(super) fn start(command: &[OsString], token: u64, key: &str) -> Result<Pid, StartError> {
    // The allocator has disabled huge pages, and the program would inherit that.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::disable_transparent_huge_pages(false);
    let spawn = |program: &mut Command| {
        program.env("KONTIKI_FENCING_TOKEN", token.to_string()).env("KONTIKI_FENCING_KEY", key);
        program.process_group(0).spawn()
    };
    let child = match spawn(Command::new(&command[0]).args(&command[1..])) {
        // As in execvp(3), the shell runs a script without `#!`. The arguments are not its code.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
            spawn(Command::new("/bin/sh").args(["-c", r#"exec "$0" "$@""#]).args(command))
        }
        child => child,
    };
    child.map(|child| Pid::from_child(&child)).map_err(|error| StartError::new(&command[0], &error))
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
