//! An `App` that needs only the features of 0.1.0, and the commands that it shares with `Journal`.
//!
//! Recorded directories depend on these types and commands, so do not change them.

use std::time::Duration;

use kontiki::{App, Context};
use serde::{Deserialize, Serialize};

/// One line for each command: its position, its name, the active version, and the replicated clock.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lines(pub(crate) Vec<String>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Command {
    Write(String),
    /// Writes the name with the value. Format 2 has `Some(None)` in bincode.
    Annotate(String, Option<Option<u8>>),
    /// Writes the name, and then panics.
    Panic(String),
    /// Writes `set-NAME`. A `Journal` also writes the name after this time.
    Schedule(String, Duration),
}

impl Lines {
    /// Executes a command, and returns its line.
    pub(crate) fn write(&mut self, command: &Command, version: u32, time: Duration) -> String {
        let name = match command {
            Command::Write(name) | Command::Panic(name) => name.clone(),
            Command::Annotate(name, value) => format!("{name}={value:?}"),
            Command::Schedule(name, _) => format!("set-{name}"),
        };
        let line = format!("{} {name} v{version} {}ms", self.0.len(), time.as_millis());
        self.0.push(line.clone());
        assert!(!matches!(command, Command::Panic(_)), "this command panics on purpose");
        line
    }
}

impl App for Lines {
    type Command = Command;
    type Response = String;

    fn apply(&mut self, context: &Context, command: Command) -> String {
        self.write(&command, 1, context.time)
    }
}

impl AsRef<Lines> for Lines {
    fn as_ref(&self) -> &Self {
        self
    }
}
