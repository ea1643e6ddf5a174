//! An `App` whose data directory is test data. `tests/releases/record` runs this program with the
//! crates of a release, and the tests open the directory with today's crates.
//!
//! Recorded directories depend on these types and commands, so do not change them.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::{App, Context, Node};
use serde::{Deserialize, Serialize};

/// A state with each kind of value that the encoding distinguishes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(crate) balances: BTreeMap<String, i64>,
    pub(crate) commands: Vec<Command>,
    /// The replicated clock at the last command.
    pub(crate) time: Duration,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Command {
    Deposit(String, i64),
    Annotate { text: Option<String>, bytes: Vec<u8>, rate: f64, serial: u128, is_final: bool },
    Audit,
}

impl App for Ledger {
    type Command = Command;
    /// The number of commands so far.
    type Response = usize;

    fn apply(&mut self, context: &Context, command: Command) -> usize {
        if let Command::Deposit(name, amount) = &command {
            *self.balances.entry(name.clone()).or_default() += amount;
        }
        self.commands.push(command);
        self.time = context.time;
        self.commands.len()
    }
}

/// Returns the commands that are executed twice: before the snapshot, and after it.
pub(crate) fn commands() -> [Command; 5] {
    let annotate = |text: Option<&str>| Command::Annotate {
        text: text.map(str::to_owned),
        bytes: vec![0, 1, 255],
        rate: -0.25,
        serial: u128::MAX - 1,
        is_final: text.is_some(),
    };
    [
        Command::Deposit("anna".to_owned(), 1 << 40),
        Command::Deposit("björn".to_owned(), -300),
        annotate(Some("checked")),
        annotate(None),
        Command::Audit,
    ]
}

/// Writes the directory `app-snapshot` with a snapshot, and `app-log` without one.
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    for (dir, takes_snapshot) in [("app-log", false), ("app-snapshot", true)] {
        let node = Node::builder(1).data_dir(dir).start(Ledger::default()).await?;
        for round in 0..2 {
            for command in commands() {
                // The replicated clock must advance, so that its loss would be noticed.
                tokio::time::sleep(Duration::from_millis(200)).await;
                node.execute(command).await?;
            }
            if takes_snapshot && round == 0 {
                node.snapshot().await?;
            }
        }
        let time = node.read(|ledger| ledger.time).await?;
        std::fs::write(format!("{dir}.time_ms"), time.as_millis().to_string())?;
        node.shutdown().await;
    }
    Ok(())
}
