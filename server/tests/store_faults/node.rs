//! A node in a child process, with a client of its JSON gateway.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::{DEADLINE, until, wait};

/// Keys and their values.
pub(crate) type Data = BTreeMap<String, String>;

/// A running or stopped node. Dropping it kills the process.
pub(crate) struct Node {
    pub(crate) dir: PathBuf,
    pub(crate) flags: Vec<String>,
    name: String,
    ports: Vec<u16>,
    child: Option<Child>,
}

impl Node {
    pub(crate) fn new(parent: &Path, name: &str) -> Self {
        let (dir, ports) = (parent.join(name).join("data"), kontiki_server::ports::free(2));
        Self { dir, flags: Vec::new(), name: name.to_owned(), ports, child: None }
    }

    pub(crate) fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[1])
    }

    /// Returns the node's item in `--initial-cluster`.
    pub(crate) fn as_member(&self) -> String {
        format!("{}={}", self.name, self.peer_url())
    }

    pub(crate) fn start(&mut self) {
        self.start_with(|_| {});
    }

    pub(crate) fn start_with(&mut self, prepare: impl FnOnce(&mut Command)) {
        self.kill();
        let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki"));
        command.env_clear().args(["serve", "--stop-with-stdin", "--name", &self.name]);
        command.args(["--heartbeat-interval=50", "--election-timeout=500"]);
        command.arg(format!("--listen-client-urls=http://127.0.0.1:{}", self.ports[0]));
        command.arg(format!("--listen-peer-urls={}", self.peer_url()));
        command.arg("--data-dir").arg(&self.dir).args(&self.flags);
        command.stdin(Stdio::piped()).stderr(File::create(self.log_path()).expect("created"));
        prepare(&mut command);
        self.child = Some(command.spawn().expect("the binary runs"));
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("a child can be killed");
            child.wait().expect("a child can be waited for");
        }
    }

    /// Sends SIGTERM unless the node has exited, and waits for its end.
    pub(crate) fn stop(&mut self) -> Result<ExitStatus, String> {
        let is_running = self.is_running();
        let mut child = self.child.take().expect("the node was started");
        if is_running {
            // The child has not been waited for, so its process id cannot be reused yet.
            kill_process(Pid::from_child(&child), Signal::TERM).expect("signalled");
        }
        wait(&mut child).ok_or_else(|| format!("SIGTERM does not end the node: {}", self.log()))
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().expect("a child").is_none())
    }

    /// Returns what the node has logged since its last start.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log_path()).expect("a log")
    }

    pub(crate) fn last_line(&self) -> String {
        self.log().lines().last().unwrap_or_default().to_owned()
    }

    /// Repeats a request until it succeeds. Returns `None` if the node exits.
    pub(crate) fn retry<T>(
        &mut self,
        ask: impl Fn(&Self) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let answer = until(|| if self.is_running() { ask(self).map(Some) } else { Some(None) });
        answer.ok_or_else(|| format!("the node neither serves nor exits: {}", self.log()))
    }

    pub(crate) fn put(&self, key: &str, value: &str) -> Option<()> {
        let [key, value] = [key, value].map(|text| BASE64_STANDARD.encode(text));
        self.call("kv/put", &json!({ "key": key, "value": value })).map(drop)
    }

    pub(crate) fn defragment(&self) -> Option<()> {
        self.call("maintenance/defragment", &json!({})).map(drop)
    }

    pub(crate) fn read(&self) -> Option<Data> {
        self.range(&json!({ "key": "AA==", "range_end": "AA==" }))
    }

    pub(crate) fn read_local(&self) -> Option<Data> {
        self.range(&json!({ "key": "AA==", "range_end": "AA==", "serializable": true }))
    }

    /// Returns the response to a successful call.
    pub(crate) fn call(&self, path: &str, request: &Value) -> Option<Value> {
        let (status, body) = self.http("POST", &format!("/v3/{path}"), &request.to_string())?;
        (status == 200).then(|| serde_json::from_str(&body).ok())?
    }

    /// Returns the status and the body of the response.
    pub(crate) fn http(&self, method: &str, path: &str, body: &str) -> Option<(u16, String)> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.ports[0])).ok()?;
        stream.set_read_timeout(Some(DEADLINE)).ok()?;
        let request =
            format!("{method} {path} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
    }

    fn range(&self, request: &Value) -> Option<Data> {
        let response = self.call("kv/range", request)?;
        let text = |field: &Value| {
            let bytes = BASE64_STANDARD.decode(field.as_str().unwrap_or_default());
            String::from_utf8_lossy(&bytes.expect("base64")).into_owned()
        };
        let pairs = response["kvs"].as_array().into_iter().flatten();
        Some(pairs.map(|pair| (text(&pair["key"]), text(&pair["value"]))).collect())
    }

    fn log_path(&self) -> PathBuf {
        self.dir.parent().expect("a parent").with_extension("log")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
