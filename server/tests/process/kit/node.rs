//! A node: a child process with its data directory and its log file.

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::{DEADLINE, ELECTION_MS, HEARTBEAT_MS};

/// The flags and the environment of `kontiki serve`.
#[derive(Clone, Debug)]
pub(crate) struct Serve {
    pub(crate) name: String,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
    pub(crate) data_dir: PathBuf,
    /// The value of `--initial-cluster`; empty for a single node.
    pub(crate) members: String,
    pub(crate) token: String,
    pub(crate) extra_args: Vec<String>,
    /// The address that the node listens on and advertises.
    pub(crate) host: String,
    /// A process whose network namespace the node uses.
    pub(crate) inside: Option<u32>,
    /// The limit of open files, if it differs from that of this process.
    pub(crate) open_files: Option<u64>,
}

impl Serve {
    pub(crate) fn args(&self) -> Vec<String> {
        let url = |port| format!("http://{}:{port}", self.host);
        let mut args = vec![
            "serve".into(),
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--listen-client-urls={}", url(self.client_port)),
            format!("--listen-peer-urls={}", url(self.peer_port)),
            format!("--initial-cluster-token={}", self.token),
            format!("--heartbeat-interval={HEARTBEAT_MS}"),
            format!("--election-timeout={ELECTION_MS}"),
        ];
        if !self.members.is_empty() {
            args.push(format!("--initial-cluster={}", self.members));
        }
        // Additional flags replace the ones above.
        let name = |arg: &str| arg.split('=').next().unwrap_or_default().to_owned();
        let extra: Vec<String> = self.extra_args.iter().map(|arg| name(arg)).collect();
        args.retain(|arg| !extra.contains(&name(arg)));
        args.extend(self.extra_args.iter().cloned());
        args
    }

    /// Returns the peer URL.
    pub(crate) fn peer_url(&self) -> String {
        format!("http://{}:{}", self.host, self.peer_port)
    }

    /// Returns the node's item in `--initial-cluster`.
    pub(crate) fn as_member(&self) -> String {
        format!("{}={}", self.name, self.peer_url())
    }

    /// Runs a node that is expected to fail at startup. Returns its exit code and standard error.
    pub(crate) fn run_to_failure(&self) -> (Option<i32>, String) {
        let output = run_to_end(command().args(self.args()));
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// A running or stopped node. Dropping it kills the process.
pub(crate) struct Node {
    pub(crate) serve: Serve,
    child: Option<Child>,
    /// Closes when this process ends, which stops the node.
    stdin: Option<ChildStdin>,
}

impl Node {
    pub(crate) fn new(serve: Serve) -> Self {
        Self { serve, child: None, stdin: None }
    }

    pub(crate) fn start(&mut self) {
        self.start_with(match (self.serve.inside, self.serve.open_files) {
            (Some(process), _) => command_inside(process),
            (None, Some(files)) => command_with_files(files),
            (None, None) => command(),
        });
    }

    /// Starts the node with this command for the binary.
    pub(crate) fn start_with(&mut self, mut command: Command) {
        assert!(self.child.is_none(), "{} runs already", self.serve.name);
        let log = File::options().create(true).append(true).open(self.log_path());
        let mut child = command
            .args(self.serve.args())
            .arg("--stop-with-stdin")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log.expect("the log can be written"))
            .spawn()
            .expect("the binary runs");
        self.stdin = child.stdin.take();
        self.child = Some(child);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("a child can be killed");
            child.wait().expect("a child can be waited for");
        }
        self.stdin = None;
    }

    /// Stops the node with SIGTERM, and returns its exit code.
    pub(crate) fn stop(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        let status = wait(self.child.as_mut().expect("the node is running"));
        (self.child, self.stdin) = (None, None);
        status.expect("the node stops").code()
    }

    /// Waits until the node exits by itself, and returns its exit code.
    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        let status = wait(self.child.as_mut().expect("the node is running"));
        let status = status.unwrap_or_else(|| panic!("{} is still running", self.serve.name));
        (self.child, self.stdin) = (None, None);
        status.code()
    }

    /// Resets [`peak_kib`](Self::peak_kib).
    pub(crate) fn reset_peak(&self) {
        let pid = self.child.as_ref().expect("the node is running").id();
        // See proc_pid_clear_refs(5). Systems without this file have no peak either.
        let _ = std::fs::write(format!("/proc/{pid}/clear_refs"), "5");
    }

    /// Returns the peak memory usage in KiB.
    pub(crate) fn peak_kib(&self) -> Option<u64> {
        let pid = self.child.as_ref()?.id();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        line.trim().trim_end_matches(" kB").parse().ok()
    }

    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
    }

    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("the node is running");
        // The child has not been waited for, so its process id cannot be reused yet.
        kill_process(Pid::from_child(child), signal).expect("a child can be signalled");
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    pub(crate) fn last_lines(&self, count: usize) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }

    fn log_path(&self) -> PathBuf {
        self.serve.data_dir.with_extension("log")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns a command for the binary, without the `KONTIKI_…` and `ETCD_…` variables of the
/// environment.
pub(crate) fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki"));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("KONTIKI_") || text.starts_with("ETCD_") {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Returns a command for the binary in the network namespace of another process.
fn command_inside(process: u32) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--target={process}")).arg("--net");
    command_behind(command)
}

/// Returns a command for the binary with this limit of open files.
fn command_with_files(files: u64) -> Command {
    let mut command = Command::new("sh");
    command.arg("-c").arg(format!("ulimit -n {files} && exec \"$0\" \"$@\""));
    command_behind(command)
}

/// Returns a command for the binary, started by another program.
fn command_behind(mut command: Command) -> Command {
    let inner = self::command();
    command.arg(inner.get_program());
    for (name, _) in inner.get_envs() {
        command.env_remove(name);
    }
    command
}

/// Runs a command to its end. Panics if that takes longer than [`DEADLINE`].
pub(crate) fn run_to_end(command: &mut Command) -> Output {
    let dir = tempfile::tempdir().expect("a directory");
    let (stdout, stderr) = (dir.path().join("stdout"), dir.path().join("stderr"));
    let create = |path: &Path| {
        OpenOptions::new().create(true).append(true).open(path).expect("can be written")
    };
    let mut child =
        command.stdout(create(&stdout)).stderr(create(&stderr)).spawn().expect("the binary runs");
    let read = |path| std::fs::read(path).expect("can be read");
    let Some(status) = wait(&mut child) else {
        child.kill().expect("a child can be killed");
        child.wait().expect("a child can be waited for");
        panic!("the command does not end: {}", String::from_utf8_lossy(&read(stderr)));
    };
    Output { status, stdout: read(stdout), stderr: read(stderr) }
}

fn wait(child: &mut Child) -> Option<std::process::ExitStatus> {
    let began = Instant::now();
    while began.elapsed() < DEADLINE {
        if let Some(status) = child.try_wait().expect("a child can be waited for") {
            return Some(status);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    None
}
