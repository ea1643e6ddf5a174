//! Child processes with a log file.
//!
//! The standard input of a child is a pipe from this process. The pipe closes when this process
//! ends, even if it is killed, so the child can detect that.

use std::fmt::Write as _;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// The description that [`describe`] gives for exit code 0.
pub const CLEAN_EXIT: &str = "exited";

/// A program with its arguments and log file.
#[derive(Clone, Debug)]
pub struct Program {
    /// The executable file.
    pub executable: PathBuf,
    /// The arguments.
    pub args: Vec<String>,
    /// Additional arguments that only apply under a supervisor.
    /// [`command_line`](Self::command_line) omits them.
    pub supervised_args: Vec<String>,
    /// The file to which its output is appended.
    pub log: PathBuf,
}

/// A running program. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// Closes when this value is dropped.
    stdin: Option<ChildStdin>,
}

impl Program {
    /// Starts the program. Its output is appended to the log.
    pub fn spawn(&self) -> Result<Process, String> {
        let (stdout, stderr) = self.open_log()?;
        self.start(stdout.into(), stderr)
    }

    /// Starts the program with its standard output in a pipe. Its standard error is appended to the
    /// log.
    pub fn spawn_piped(&self) -> Result<(Process, ChildStdout), String> {
        let (_, stderr) = self.open_log()?;
        let mut process = self.start(Stdio::piped(), stderr)?;
        let stdout = process.child.stdout.take().ok_or("the process has no standard output")?;
        Ok((process, stdout))
    }

    fn open_log(&self) -> Result<(File, File), String> {
        open_log(&self.log).map_err(|error| format!("cannot open {}: {error}", self.log.display()))
    }

    fn start(&self, stdout: Stdio, stderr: File) -> Result<Process, String> {
        let mut command = Command::new(&self.executable);
        command
            .args(self.args.iter().chain(&self.supervised_args))
            .stdin(Stdio::piped())
            .stdout(stdout)
            .stderr(stderr)
            .kill_on_drop(true);
        // The flags are complete. Variables in the environment apply to the supervisor only.
        for (name, _) in std::env::vars_os() {
            let name_text = name.to_string_lossy();
            if ["KONTIKI_", "ETCD_"].iter().any(|prefix| name_text.starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        // A service manager listens to the supervisor, not to the nodes.
        command.env_remove("NOTIFY_SOCKET");
        // Put the child into its own process group, so that Ctrl-C only reaches the supervisor,
        // which then stops the children in order.
        #[cfg(unix)]
        command.process_group(0);
        let mut child = command
            .spawn()
            .map_err(|error| format!("cannot start {}: {error}", self.executable.display()))?;
        // `Child::wait` closes the standard input unless it has been taken.
        let stdin = child.stdin.take();
        Ok(Process { child, stdin })
    }

    /// Returns the shell command that starts the program.
    pub fn command_line(&self) -> String {
        let mut line = quote(&self.executable.display().to_string());
        for arg in &self.args {
            // Writing to a String cannot fail.
            let _ = write!(line, " {}", quote_flag(arg));
        }
        line
    }
}

impl Process {
    /// Returns the process id while the process runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Writes a line to the standard input of the process.
    pub async fn write_line(&mut self, line: &str) -> io::Result<()> {
        let stdin = self.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        stdin.write_all(format!("{line}\n").as_bytes()).await
    }

    /// Returns whether the process has ended.
    pub fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits for the process to end.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Kills the process with SIGKILL.
    pub async fn kill(&mut self) {
        // Ignore the error: the process has just ended.
        let _ = self.child.kill().await;
    }

    /// Sends a signal to the process.
    #[cfg(unix)]
    pub fn signal(&self, signal: rustix::process::Signal) {
        send(&self.child, signal);
    }

    /// Terminates the process, and kills it if it has not exited after `timeout`. Returns a
    /// description of the exit.
    pub async fn stop(&mut self, timeout: Duration) -> String {
        terminate(&self.child);
        match tokio::time::timeout(timeout, self.child.wait()).await {
            Ok(Ok(status)) => describe(status),
            Ok(Err(error)) => format!("cannot be observed: {error}"),
            Err(_) => {
                // Ignore the error: the process has just ended.
                let _ = self.child.kill().await;
                format!("did not exit within {:.0} s and was killed", timeout.as_secs_f64())
            }
        }
    }
}

/// Sends SIGTERM to `child`.
#[cfg(unix)]
fn terminate(child: &Child) {
    send(child, rustix::process::Signal::TERM);
}

/// Sends a signal to `child`. Its process id cannot be reused before the child has been waited for.
#[cfg(unix)]
fn send(child: &Child, signal: rustix::process::Signal) {
    use rustix::process::{Pid, kill_process};
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // Ignore the error: the process has just ended.
        let _ = kill_process(pid, signal);
    }
}

/// Does nothing: without signals, the process is killed after the timeout.
#[cfg(not(unix))]
fn terminate(_child: &Child) {}

/// Describes how a process ended.
pub fn describe(status: ExitStatus) -> String {
    if let Some(signal) = signal(status) {
        return format!("killed by signal {signal}");
    }
    match status.code() {
        Some(0) => CLEAN_EXIT.to_owned(),
        Some(code) => format!("exited with code {code}"),
        None => CLEAN_EXIT.to_owned(),
    }
}

/// Returns the signal that killed the process, if any.
pub fn signal(status: ExitStatus) -> Option<i32> {
    #[cfg(unix)]
    return std::os::unix::process::ExitStatusExt::signal(&status);
    #[cfg(not(unix))]
    return None;
}

/// Returns the last `count` lines of a log file, indented, for use in messages. If the file cannot
/// be read, the result is the error.
pub fn last_lines(path: &Path, count: usize) -> String {
    const TAIL_BYTES: u64 = 16 << 10;
    let read = || -> io::Result<String> {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        let mut tail = Vec::new();
        file.read_to_end(&mut tail)?;
        Ok(String::from_utf8_lossy(&tail).into_owned())
    };
    match read() {
        Ok(tail) => {
            let lines: Vec<&str> = tail.lines().collect();
            let last = &lines[lines.len().saturating_sub(count)..];
            last.iter().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
        }
        Err(error) => format!("  (cannot read the log: {error})"),
    }
}

fn open_log(path: &Path) -> io::Result<(File, File)> {
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)?;
    }
    let file = OpenOptions::new().create(true).append(true).open(path)?;
    Ok((file.try_clone()?, file))
}

/// Quotes a word for the shell. A word with a NUL becomes empty, because no command can have it.
pub(crate) fn quote(word: &str) -> String {
    shlex::try_quote(word).unwrap_or("''".into()).into_owned()
}

/// Quotes the value of `--name=value`, so that the name stays easy to read.
pub(crate) fn quote_flag(flag: &str) -> String {
    match flag.split_once('=') {
        Some((name, value)) => format!("{}={}", quote(name), quote(value)),
        None => quote(flag),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    fn shell(script: &str, dir: &Path) -> Process {
        let program = Program {
            executable: "/bin/sh".into(),
            args: vec!["-c".to_owned(), script.to_owned()],
            supervised_args: Vec::new(),
            log: dir.join("log"),
        };
        program.spawn().expect("the shell starts")
    }

    #[tokio::test]
    async fn stop_terminates_a_process_and_kills_it_after_the_timeout() {
        let dir = tempfile::tempdir().expect("a directory");
        let script = "trap 'echo bye; exit 0' TERM; echo up; while :; do sleep 0.01; done";
        let mut polite = shell(script, dir.path());
        while !last_lines(&dir.path().join("log"), 1).contains("up") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(polite.stop(Duration::from_secs(10)).await, CLEAN_EXIT);
        assert_eq!(last_lines(&dir.path().join("log"), 2), "  up\n  bye");

        let mut stubborn = shell("trap '' TERM; echo ready; exec sleep 100", dir.path());
        while !last_lines(&dir.path().join("log"), 1).contains("ready") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let how = stubborn.stop(Duration::from_millis(50)).await;
        assert!(how.ends_with("was killed"), "{how}");
        assert_eq!(stubborn.pid(), None);
    }

    #[tokio::test]
    async fn describes_how_a_process_ended() {
        let dir = tempfile::tempdir().expect("a directory");
        for (script, how) in [
            ("exit 0", CLEAN_EXIT),
            ("exit 3", "exited with code 3"),
            ("kill -9 $$", "killed by signal 9"),
        ] {
            let status = shell(script, dir.path()).wait().await.expect("waited");
            assert_eq!(describe(status), how);
        }
    }
}
