//! cargo run --example upgrade
//!
//! The second release of a bank. It has a new field, a new command, and a change of `apply`. Three
//! nodes are upgraded one by one, and the group then activates the new version.

use std::collections::BTreeMap;
use std::path::Path;

use kontiki::{App, Builder, Context, Node};
use serde::{Deserialize, Serialize};

mod first {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub struct Bank {
        balances: BTreeMap<String, u64>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    pub enum Command {
        Deposit { name: String, amount: u64 },
    }

    impl App for Bank {
        type Command = Command;
        type Response = u64;

        fn apply(&mut self, _: &Context, Command::Deposit { name, amount }: Command) -> u64 {
            let balance = self.balances.entry(name).or_default();
            *balance += amount;
            *balance
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Bank {
    balances: BTreeMap<String, u64>,
    #[serde(default)] // Snapshots of the first release lack it.
    closed: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Deposit { name: String, amount: u64 },
    Close { name: String },
}

impl App for Bank {
    const VERSION: u32 = 2;
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, context: &Context, command: Command) -> u64 {
        match command {
            Command::Deposit { name, amount } => {
                let name = if context.version() >= 2 { name.to_lowercase() } else { name };
                let balance = self.balances.entry(name).or_default();
                *balance += amount;
                *balance
            }
            Command::Close { name } => {
                let balance = self.balances.remove(&name);
                self.closed.push(name);
                balance.unwrap_or(0)
            }
        }
    }

    fn version_of(command: &Command) -> u32 {
        match command {
            Command::Deposit { .. } => 1,
            Command::Close { .. } => 2,
        }
    }
}

fn builder(id: u64, data: &Path) -> Builder {
    let members = [(1, "127.0.0.1:7051"), (2, "127.0.0.1:7052"), (3, "127.0.0.1:7053")];
    Node::builder(id).members(members).data_dir(data.join(id.to_string()))
}

#[tokio::main]
async fn main() -> Result<(), kontiki::Error> {
    let data = tempfile::tempdir()?;
    let mut old = Vec::new();
    for id in 1..=3 {
        old.push(builder(id, data.path()).start(first::Bank::default()).await?);
    }
    old[0].execute(first::Command::Deposit { name: "Anna".into(), amount: 100 }).await?;

    let mut nodes = Vec::new();
    for (id, old) in (1..).zip(old) {
        old.shutdown().await;
        let node = builder(id, data.path()).start(Bank::default()).await?;
        node.read(|_| ()).await?; // The node has caught up, and agrees with the others.
        match node.activate_version(2).await {
            Ok(()) => println!("node {id} is upgraded; version 2 is active"),
            Err(error) => println!("node {id} is upgraded; {error}"),
        }
        nodes.push(node);
    }

    nodes[0].execute(Command::Deposit { name: "Ben".into(), amount: 5 }).await?;
    nodes[1].execute(Command::Close { name: "Anna".into() }).await?;
    println!("{}", nodes[2].read(|bank| format!("{bank:?}")).await?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use kontiki_testkit::simulation::{Search, Simulation};

    use super::*;

    fn first_bank() -> Simulation<first::Bank> {
        Simulation::new(first::Bank::default)
    }

    fn bank() -> Simulation<Bank> {
        Simulation::new(Bank::default)
    }

    #[test]
    fn the_upgrade_survives_faults() {
        let summary = Search::new(first_bank, |dice| first::Command::Deposit {
            name: "Anna".into(),
            amount: dice.below(100),
        })
        .upgrade(bank, |dice| match dice.below(100) {
            0 => Command::Close { name: "anna".into() },
            amount => Command::Deposit { name: "Anna".into(), amount },
        })
        .seeds(10..=20)
        .run();
        assert!(summary.upgrades > 0, "no run has activated version 2");
    }
}
