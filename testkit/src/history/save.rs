//! Writes a history as JSON, for a checker in another program such as `tests/porcupine`.

use std::fmt::Debug;
use std::hash::Hash;
use std::path::Path;
use std::{fs, io};

use serde::Serialize;
use serde_json::{Value, json, to_value};

use super::{History, ListAppend, Model, Register, list, register};

type Json = serde_json::Result<Value>;

impl<K: Serialize> History<ListAppend, K> {
    /// Writes the history to a JSON file for another checker, and creates its directory.
    ///
    /// ```json
    /// {"model": "list-append", "keys": [{"key": "x", "calls": [
    ///   {"client": 1, "begin": 10, "end": 15,
    ///    "input": {"kind": "append", "value": 7}, "output": {"kind": "appended", "length": 1}},
    ///   {"client": 2, "begin": 20, "end": 25,
    ///    "input": {"kind": "read"}, "output": {"kind": "list", "list": [7]}}
    /// ]}]}
    /// ```
    /// `end` and `output` are `null` for a call without an answer. Refused calls are left out.
    ///
    /// # Errors
    /// The file cannot be written, or a key cannot be encoded as JSON.
    pub fn save(&self, path: impl AsRef<Path>) -> io::Result<()> {
        use list::{Input, Output};
        let input = |input: &Input| match input {
            Input::Append(number) => object("append", &[("value", Some(number))]),
            Input::Read => Ok(json!({ "kind": "read" })),
        };
        let output = |output: &Output| match output {
            Output::Appended(length) => object("appended", &[("length", Some(length))]),
            Output::List(list) => object("list", &[("list", Some(list))]),
        };
        self.write(path.as_ref(), "list-append", input, output)
    }
}

impl<V: Clone + Debug + Ord + Hash + Serialize, K: Serialize> History<Register<V>, K> {
    /// Writes the history to a JSON file like that of a list, and creates its directory.
    ///
    /// The model is `register`. The inputs are `read`, `write`, `delete` and `cas`, and the outputs
    /// are `value`, `done` and `kept`. They have the fields `value` and `from` where those exist.
    ///
    /// # Errors
    /// The file cannot be written, or a key or a value cannot be encoded as JSON.
    pub fn save(&self, path: impl AsRef<Path>) -> io::Result<()> {
        use register::{Input, Output};
        let input = |input: &Input<V>| match input {
            Input::Read => Ok(json!({ "kind": "read" })),
            Input::Write(value) => object("write", &[("value", Some(value))]),
            Input::Delete => Ok(json!({ "kind": "delete" })),
            Input::Cas { from, to } => {
                object("cas", &[("from", from.as_ref()), ("value", Some(to))])
            }
        };
        let output = |output: &Output<V>| match output {
            Output::Value(value) => object("value", &[("value", value.as_ref())]),
            Output::Done => Ok(json!({ "kind": "done" })),
            Output::Kept(value) => object("kept", &[("value", value.as_ref())]),
        };
        self.write(path.as_ref(), "register", input, output)
    }
}

impl<M: Model, K: Serialize> History<M, K> {
    fn write(
        &self,
        path: &Path,
        model: &str,
        input: fn(&M::Input) -> Json,
        output: fn(&M::Output) -> Json,
    ) -> io::Result<()> {
        let mut keys = Vec::new();
        for (key, recorded) in &self.keys {
            let mut calls = Vec::new();
            for call in recorded.values() {
                calls.push(json!({
                    "client": call.client,
                    "begin": call.begin,
                    "end": call.end,
                    "input": input(&call.input)?,
                    "output": call.output.as_ref().map(output).transpose()?,
                }));
            }
            keys.push(json!({ "key": to_value(key)?, "calls": calls }));
        }
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(path, json!({ "model": model, "keys": keys }).to_string())
    }
}

/// Leaves out the fields without a value, because a value may itself be encoded as `null`.
fn object(kind: &str, fields: &[(&str, Option<impl Serialize>)]) -> Json {
    let mut object = json!({ "kind": kind });
    for (name, value) in fields.iter().filter(|(_, value)| value.is_some()) {
        object[name] = to_value(value)?;
    }
    Ok(object)
}
