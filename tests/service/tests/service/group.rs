//! Starts, asks and kills the processes of a bank.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, channel};

use kontiki_harness::{DEADLINE, Process, command, free_address, poll};
use serde_json::Value;
use tempfile::TempDir;

pub const ALL: [usize; 3] = [1, 2, 3];

pub struct Group {
    nodes: Vec<Mutex<Option<Node>>>,
    addresses: String,
    pub dir: TempDir,
}

struct Node {
    process: Process,
    answers: Receiver<String>,
}

impl Node {
    fn tell(&mut self, line: &str) {
        writeln!(self.process.child.stdin.as_mut().expect("piped"), "{line}")
            .expect("the node reads");
    }
}

impl Group {
    /// Returns a group whose nodes are not started yet.
    pub fn stopped() -> Self {
        Self::with_machines(ALL.len())
    }

    pub fn with_machines(count: usize) -> Self {
        let addresses: Vec<_> = (0..count).map(|_| free_address()).collect();
        let nodes = (0..count).map(|_| Mutex::default()).collect();
        let dir = tempfile::tempdir().expect("a directory");
        Self { nodes, addresses: addresses.join(","), dir }
    }

    pub fn new(release: &str) -> Self {
        let group = Self::stopped();
        group.restart_all(release);
        group
    }

    pub fn data_dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    pub fn kill(&self, id: usize) {
        *self.nodes[id - 1].lock().expect("no panic") = None;
    }

    /// Kills a node if it runs, and starts it in this release. `.ci/arm` gives node 2 another binary.
    pub fn restart(&self, id: usize, release: &str) {
        let other = std::env::var("KONTIKI_TEST_SECOND_BANK").ok().filter(|_| id == 2);
        let program = other.as_deref().unwrap_or(env!("CARGO_BIN_EXE_bank"));
        self.run(id, Path::new(program), release, None);
    }

    /// Kills all nodes, and starts them in this release.
    pub fn restart_all(&self, release: &str) {
        ALL.into_iter().for_each(|id| self.kill(id));
        ALL.into_iter().for_each(|id| self.restart(id, release));
    }

    pub fn run(&self, id: usize, program: &Path, release: &str, backup: Option<&Path>) {
        let mut node = self.nodes[id - 1].lock().expect("no panic");
        *node = None;
        let mut command = command(program);
        command.args([release, &id.to_string()]).arg(self.data_dir(id)).arg(&self.addresses);
        command.args(backup).env("RUST_BACKTRACE", "0");
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let lines = BufReader::new(process.child.stdout.take().expect("piped")).lines();
        let (sender, answers) = channel();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|it| sender.send(it)));
        *node = Some(Node { process, answers });
    }

    pub fn has_ended(&self, id: usize) -> bool {
        let mut node = self.nodes[id - 1].lock().expect("no panic");
        node.as_mut().is_none_or(|node| node.process.status().is_some())
    }

    /// Sends a line to a node, and does not wait for its answer.
    pub fn tell(&self, id: usize, line: &str) {
        let mut node = self.nodes[id - 1].lock().expect("no panic");
        node.as_mut().expect("the node runs").tell(line);
    }

    /// Sends a line to a node, and returns its answer or its error.
    pub fn ask(&self, id: usize, line: &str) -> Result<Value, String> {
        let mut node = self.nodes[id - 1].lock().expect("no panic");
        let node = node.as_mut().expect("the node runs");
        node.tell(line);
        let answer = node.answers.recv_timeout(DEADLINE).expect("the node answers");
        match answer.strip_prefix("ok ") {
            Some(json) => Ok(serde_json::from_str(json).expect("JSON")),
            None => Err(answer),
        }
    }

    #[track_caller]
    pub fn ok(&self, id: usize, line: &str) -> Value {
        self.ask(id, line).unwrap_or_else(|error| panic!("node {id}, {line}: {error}"))
    }

    /// Asserts that a request fails, or that `stopped` answers, with all of these words.
    #[track_caller]
    pub fn refuses(&self, id: usize, line: &str, parts: &[&str]) {
        let text = match self.ask(id, line) {
            Ok(reason) if line == "stopped" => reason.to_string(),
            Ok(answer) => panic!("node {id} answers {line} with {answer}"),
            Err(error) => error,
        };
        assert!(parts.iter().all(|part| text.contains(part)), "{text} lacks one of {parts:?}");
    }

    /// Asserts that these nodes serve these balances.
    #[track_caller]
    pub fn assert_balances(&self, ids: &[usize], expected: &Value) {
        for id in ids {
            assert_eq!(&self.ok(*id, "read")["balances"], expected, "node {id}");
        }
    }

    /// Waits until the answer to a request satisfies `holds`.
    #[track_caller]
    pub fn until(&self, id: usize, line: &str, holds: impl Fn(&Result<Value, String>) -> bool) {
        let held = poll(|| holds(&self.ask(id, line)).then_some(()));
        assert!(held.is_some(), "node {id} still answers {line} with {:?}", self.ask(id, line));
    }

    /// Lets a node take a snapshot that covers all commands so far.
    pub fn snapshot(&self, id: usize) {
        self.ok(id, "read");
        // The first call may join a snapshot that began earlier.
        for _ in 0..2 {
            self.until(id, "snapshot", |it| {
                it.as_ref().err().is_none_or(|it| it.contains("up to date"))
            });
        }
    }
}
