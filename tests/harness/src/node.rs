//! A node of Kontiki's store or of etcd: its flags, its process and its log file.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::requirements::find;
use crate::{Process, Ran, command, eventually, ports, run_to_end, skip};

/// The heartbeat interval of nodes, in milliseconds, unless a test sets another.
pub const HEARTBEAT_MS: u64 = 50;
/// The election timeout of nodes, in milliseconds, unless a test sets another.
pub const ELECTION_MS: u64 = 500;

/// The binary of a node.
#[derive(Clone, Debug)]
pub enum Program {
    /// A binary that has the command `serve`.
    Kontiki(PathBuf),
    /// A binary of etcd.
    Etcd(PathBuf),
    /// Another server, which gets only the [extra arguments](Serve::extra_args).
    Other(PathBuf),
}

impl Program {
    /// Returns the etcd that `KONTIKI_ETCD` names, or else the one in `PATH`. Calls [`skip`] and
    /// returns `None` if there is none.
    pub fn installed_etcd() -> Option<Self> {
        let path = std::env::var_os("KONTIKI_ETCD").map(PathBuf::from).or_else(|| find("etcd"));
        if path.is_none() {
            skip("etcd is not in PATH; install it, or set KONTIKI_ETCD");
        }
        path.map(Self::Etcd)
    }

    /// Returns the path of the binary.
    pub fn path(&self) -> &Path {
        let (Self::Kontiki(path) | Self::Etcd(path) | Self::Other(path)) = self;
        path
    }
}

/// The flags and the environment of a node.
#[derive(Clone, Debug)]
pub struct Serve {
    /// The binary.
    pub program: Program,
    /// The value of `--name`.
    pub name: String,
    /// The address that the node listens on and advertises.
    pub host: String,
    /// The port for clients.
    pub client_port: u16,
    /// The port for peers.
    pub peer_port: u16,
    /// The value of `--data-dir`.
    pub data_dir: PathBuf,
    /// The log file, if it is not the data directory with the extension `log`.
    pub log: Option<PathBuf>,
    /// The value of `--initial-cluster`; empty for a single node.
    pub members: String,
    /// The value of `--initial-cluster-token`.
    pub token: String,
    /// True for [`HEARTBEAT_MS`] and [`ELECTION_MS`], false for the defaults of the program.
    pub has_short_timeouts: bool,
    /// Further flags. They replace those of the same name that the other fields produce.
    pub extra_args: Vec<String>,
    /// A process whose network namespace the node uses.
    pub inside: Option<u32>,
    /// The limit of open files, if it differs from that of this process.
    pub open_files: Option<u64>,
}

impl Serve {
    /// Returns the flags of a single node on free ports, with its data in `dir/name`.
    pub fn new(program: Program, dir: &Path, name: &str) -> Self {
        let ports = ports::free(2);
        Self {
            has_short_timeouts: matches!(program, Program::Kontiki(_)),
            program,
            name: name.to_owned(),
            host: "127.0.0.1".to_owned(),
            client_port: ports[0],
            peer_port: ports[1],
            data_dir: dir.join(name),
            log: None,
            members: String::new(),
            token: "etcd-cluster".to_owned(),
            extra_args: Vec::new(),
            inside: None,
            open_files: None,
        }
    }

    /// Returns the flags of a new cluster of the nodes `n1`, `n2` and so on.
    pub fn cluster(program: &Program, dir: &Path, count: usize) -> Vec<Self> {
        let new = |number| Self::new(program.clone(), dir, &format!("n{number}"));
        let nodes: Vec<_> = (1..=count).map(new).collect();
        let members = nodes.iter().map(Self::as_member).collect::<Vec<_>>().join(",");
        nodes.into_iter().map(|node| Self { members: members.clone(), ..node }).collect()
    }

    /// Returns the arguments of the program.
    pub fn args(&self) -> Vec<String> {
        let client_url = format!("http://{}", self.endpoint());
        let mut args = match self.program {
            Program::Kontiki(_) => vec!["serve".to_owned()],
            Program::Other(_) => return self.extra_args.clone(),
            Program::Etcd(_) => vec![
                format!("--advertise-client-urls={client_url}"),
                format!("--initial-advertise-peer-urls={}", self.peer_url()),
            ],
        };
        args.extend([
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--listen-client-urls={client_url}"),
            format!("--listen-peer-urls={}", self.peer_url()),
            format!("--initial-cluster-token={}", self.token),
        ]);
        if self.has_short_timeouts {
            args.push(format!("--heartbeat-interval={HEARTBEAT_MS}"));
            args.push(format!("--election-timeout={ELECTION_MS}"));
        }
        if !self.members.is_empty() {
            args.push(format!("--initial-cluster={}", self.members));
        }
        let name = |arg: &str| arg.split('=').next().unwrap_or_default().to_owned();
        let extra: Vec<String> = self.extra_args.iter().map(|arg| name(arg)).collect();
        args.retain(|arg| !extra.contains(&name(arg)));
        args.extend(self.extra_args.iter().cloned());
        args
    }

    /// Returns the address for clients, as `HOST:PORT`.
    pub fn endpoint(&self) -> String {
        format!("{}:{}", self.host, self.client_port)
    }

    /// Returns the peer URL.
    pub fn peer_url(&self) -> String {
        format!("http://{}:{}", self.host, self.peer_port)
    }

    /// Returns the node's item in `--initial-cluster`.
    pub fn as_member(&self) -> String {
        format!("{}={}", self.name, self.peer_url())
    }

    /// Starts the node, and does not wait until it serves.
    pub fn start(self) -> Node {
        let mut node = Node::new(self);
        node.start();
        node
    }

    /// Runs a node that is expected to fail at startup.
    pub fn run_to_failure(&self) -> Ran {
        run_to_end(self.command().args(self.args()))
    }

    /// Returns the command for the binary, in the node's namespace or with its limit.
    fn command(&self) -> Command {
        let (wrapper, args) = match (self.inside, self.open_files) {
            (Some(process), _) => ("nsenter", [format!("--target={process}"), "--net".into()]),
            (None, Some(files)) => {
                ("sh", ["-c".into(), format!("ulimit -n {files} && exec \"$0\" \"$@\"")])
            }
            (None, None) => return command(self.program.path()),
        };
        let mut command = command(wrapper);
        command.args(args).arg(self.program.path());
        command
    }
}

/// A running or stopped node. Dropping it kills the process.
#[derive(Debug)]
pub struct Node {
    /// The flags of the next start.
    pub serve: Serve,
    process: Option<Process>,
}

impl Node {
    /// Creates a node without starting it.
    pub fn new(serve: Serve) -> Self {
        Self { serve, process: None }
    }

    /// Starts the node, and does not wait until it serves.
    pub fn start(&mut self) {
        self.start_with(self.serve.command());
    }

    /// Starts the node with this command for the binary.
    pub fn start_with(&mut self, mut command: Command) {
        assert!(self.process.is_none(), "{} runs already", self.serve.name);
        command.args(self.serve.args());
        if let Program::Kontiki(_) = self.serve.program {
            // The pipe closes when this process ends, even by a signal. So Ctrl-C need not reach the node.
            command.arg("--stop-with-stdin").stdin(Stdio::piped()).process_group(0);
        }
        self.process = Some(Process::spawn_logging(&mut command, &self.log_path()));
    }

    /// Returns true from the start until the test ends the node or waits for its exit.
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Returns true if the node has no process, or if its process has exited.
    pub fn has_exited(&mut self) -> bool {
        self.process.as_mut().is_none_or(|process| process.status().is_some())
    }

    /// Checks that a node which was started still runs.
    ///
    /// # Errors
    /// Quotes the end of its log.
    pub fn check_alive(&mut self) -> Result<(), String> {
        if self.is_running() && self.has_exited() {
            Err(self.failure("has exited"))
        } else {
            Ok(())
        }
    }

    /// Describes a failure of this node, with the end of its log.
    pub fn failure(&self, what: &str) -> String {
        let log = self.log_path();
        format!("{} {what}; {} ends with:\n{}", self.serve.name, log.display(), self.last_lines(6))
    }

    /// Returns the id of the process, while the node [is running](Self::is_running).
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(|process| process.child.id())
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Stops the node with SIGTERM, and returns its exit code.
    pub fn stop(&mut self) -> Option<i32> {
        self.terminate();
        self.wait_for_exit()
    }

    /// Sends SIGTERM, and does not wait.
    pub fn terminate(&self) {
        self.process().signal(Signal::TERM);
    }

    /// Waits like [`wait_for_exit`](Self::wait_for_exit), without blocking the thread.
    ///
    /// # Errors
    /// The node has not exited in time, and was killed.
    pub async fn exit_within(&mut self, time: Duration) -> Result<Option<i32>, String> {
        let began = Instant::now();
        while !self.has_exited() {
            if began.elapsed() > time {
                self.kill();
                return Err(self.failure(&format!("has not exited within {time:?}")));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(self.wait_for_exit())
    }

    /// Waits until the node exits, and returns its exit code, or `None` if a signal ended it.
    pub fn wait_for_exit(&mut self) -> Option<i32> {
        let status = self.process.take().expect("the node is running").wait();
        let name = &self.serve.name;
        status.unwrap_or_else(|| panic!("{name} does not exit:\n{}", self.last_lines(25))).code()
    }

    /// Pauses the process with SIGSTOP, and waits until all of its threads have stopped.
    pub fn pause(&self) {
        self.process().pause();
    }

    /// Resumes the process with SIGCONT.
    pub fn resume(&self) {
        self.process().signal(Signal::CONT);
    }

    /// Resets [`peak_kib`](Self::peak_kib).
    pub fn reset_peak(&self) {
        // See proc_pid_clear_refs(5). Systems without this file have no peak either.
        let _ = std::fs::write(format!("/proc/{}/clear_refs", self.process().child.id()), "5");
    }

    /// Returns the peak memory usage in KiB.
    pub fn peak_kib(&self) -> Option<u64> {
        let pid = self.pid()?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        line.trim().trim_end_matches(" kB").parse().ok()
    }

    /// Returns the output of all starts.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Waits until [`log`](Self::log) contains `text`.
    pub async fn wait_for_log(&self, text: &str) {
        let what = format!("{} logs {text:?}", self.serve.name);
        eventually(&what, async || self.log().contains(text)).await;
    }

    /// Returns the end of [`log`](Self::log).
    pub fn last_lines(&self, count: usize) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }

    /// Returns the path of the log file.
    pub fn log_path(&self) -> PathBuf {
        self.serve.log.clone().unwrap_or_else(|| self.serve.data_dir.with_extension("log"))
    }

    fn process(&self) -> &Process {
        self.process.as_ref().expect("the node is running")
    }
}
