//! A node in a child process, with a client of its JSON gateway.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use kontiki_harness::{Program, Serve, poll, web};
use serde_json::{Value, json};

/// Keys and their values.
pub(crate) type Data = BTreeMap<String, String>;

/// A node whose log has only its last start. Dropping it kills the process.
pub(crate) struct Node {
    /// The data directory. Its parent does not exist at first.
    pub(crate) dir: PathBuf,
    node: kontiki_harness::Node,
}

impl Node {
    pub(crate) fn new(parent: &Path, name: &str) -> Self {
        let mut serve =
            Serve::new(Program::Kontiki(env!("CARGO_BIN_EXE_kontiki").into()), parent, name);
        serve.log = Some(serve.data_dir.with_extension("log"));
        serve.data_dir.push("data");
        Self { dir: serve.data_dir.clone(), node: kontiki_harness::Node::new(serve) }
    }

    pub(crate) fn start(&mut self) {
        self.start_with(|_| {});
    }

    /// Kills the node if it runs, and starts it.
    pub(crate) fn start_with(&mut self, prepare: impl FnOnce(&mut Command)) {
        self.kill();
        std::fs::write(self.log_path(), "").expect("the log can be written");
        let mut command = Command::new(self.serve.program.path());
        prepare(command.env_clear());
        self.node.start_with(command);
    }

    /// Repeats a request until it succeeds. Returns `None` if the node exits.
    pub(crate) fn retry<T>(
        &mut self,
        ask: impl Fn(&Self) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let answer = poll(|| if self.has_exited() { Some(None) } else { ask(self).map(Some) });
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
        let request =
            format!("{method} {path} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        web::exchange(self.serve.client_port, &request).ok()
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
}

impl Deref for Node {
    type Target = kontiki_harness::Node;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.node
    }
}
