//! Child processes that do not outlive their test, and commands that run to their end.

use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::poll;

/// Returns a command without standard input, and without the settings of Kontiki, etcd, etcdctl and
/// systemd that are in the environment.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if ["KONTIKI_", "ETCD_", "ETCDCTL_"].iter().any(|prefix| text.starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
    command
}

/// Runs a command to its end. Panics if that takes longer than [`DEADLINE`](crate::DEADLINE).
pub fn run_to_end(command: &mut Command) -> Ran {
    let dir = tempfile::tempdir().expect("a directory");
    let [stdout, stderr] = ["stdout", "stderr"].map(|name| dir.path().join(name));
    let status = Process::spawn(command.stdout(append(&stdout)).stderr(append(&stderr))).wait();
    let [stdout, stderr] = [stdout, stderr].map(|path| std::fs::read(path).expect("can be read"));
    let Some(status) = status else {
        panic!("the command does not end: {}", String::from_utf8_lossy(&stderr));
    };
    Output { status, stdout, stderr }.into()
}

/// The exit code and the output of a command that has ended.
#[derive(Debug)]
pub struct Ran {
    /// `None` if a signal ended the process.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Ran {
    /// Asserts that the command succeeded, and returns its standard output.
    #[track_caller]
    pub fn succeeded(self) -> String {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.stdout
    }

    /// Asserts that the command exited with `code`, and that standard error contains `message`.
    #[track_caller]
    pub fn failed(&self, code: i32, message: &str) -> &Self {
        let is_expected = self.code == Some(code) && self.stderr.contains(message);
        assert!(is_expected, "expected code {code} and {message:?}, found {self:?}");
        self
    }
}

impl From<Output> for Ran {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Self {
            code: output.status.code(),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }
}

/// A child process. Dropping it kills the process with SIGKILL, and waits for its end.
#[derive(Debug)]
pub struct Process {
    /// The child, for its pipes.
    pub child: Child,
    /// Set once the child was waited for. Another process may have its id from then on.
    status: Option<ExitStatus>,
}

impl Process {
    /// Starts a process.
    pub fn spawn(command: &mut Command) -> Self {
        let child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self { child, status: None }
    }

    /// Starts a process that appends all its output to the file `log`.
    pub fn spawn_logging(command: &mut Command, log: &Path) -> Self {
        Self::spawn(command.stdout(append(log)).stderr(append(log)))
    }

    /// Sends a signal, unless the process is known to have ended.
    pub fn signal(&self, signal: Signal) {
        if self.status.is_none() {
            kill_process(Pid::from_child(&self.child), signal).expect("a child can be signalled");
        }
    }

    /// Stops the process, and waits until it has stopped or ended.
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
        let until = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        // Ignore the error: the process has ended, and was waited for.
        let _ = waitid(WaitId::Pid(Pid::from_child(&self.child)), until);
    }

    /// Returns the exit status if the process has ended.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.status = self.child.try_wait().expect("a child can be waited for");
        self.status
    }

    /// Waits for the end of the process. Returns `None` after [`DEADLINE`](crate::DEADLINE).
    pub fn wait(&mut self) -> Option<ExitStatus> {
        poll(|| self.status())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Ignore errors: the process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn append(path: &Path) -> File {
    File::options().create(true).append(true).open(path).expect("the file can be written")
}
