//! A service with a real state: accounts of about 140 bytes in a plain `HashMap`. A write replaces a
//! random one.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use engines_load::{Error, Member};
use kontiki::{App, Builder, Consistency, Context, Index, Node, NodeId};
use serde::{Deserialize, Serialize};

use crate::rows::scramble;

const OWNER_BYTES: usize = 100;

#[derive(Default, Serialize, Deserialize)]
struct Accounts<const HAS_STANDBY: bool> {
    accounts: HashMap<String, Account>,
    bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct Account {
    owner: String,
    balance: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    /// Adds some accounts, up to this number.
    Fill(u64),
    Put {
        key: String,
        account: Account,
    },
}

impl<const HAS_STANDBY: bool> App for Accounts<HAS_STANDBY> {
    #[cfg(feature = "today")]
    const STANDBY: bool = HAS_STANDBY;

    type Command = Command;
    type Response = u64;

    fn apply(&mut self, _: &Context, command: Command) -> u64 {
        match command {
            Command::Fill(count) => {
                let account = |balance| Account { owner: "x".repeat(OWNER_BYTES), balance };
                let numbers = (self.accounts.len() as u64..count).take(10_000);
                self.accounts.extend(numbers.map(|number| (key(number), account(number))));
            }
            Command::Put { key, account } => {
                self.bytes += account.owner.len() as u64;
                self.accounts.insert(key, account);
            }
        }
        self.bytes
    }
}

#[derive(Clone)]
pub struct Bank<const HAS_STANDBY: bool> {
    node: Node<Accounts<HAS_STANDBY>>,
    keys: u64,
    writes: Arc<AtomicU64>,
    snapshots: Arc<AtomicU64>,
}

impl<const HAS_STANDBY: bool> Bank<HAS_STANDBY> {
    /// Returns once this node has all accounts.
    pub async fn start(builder: Builder, keys: u64) -> Result<Self, Error> {
        let node = builder.start(Accounts::default()).await?;
        while node.read(|state| state.accounts.len() as u64).await != Ok(keys) {
            drop(node.execute(Command::Fill(keys)).await); // The driver limits the time of the start.
        }
        let bank = Self { node, keys, writes: Arc::default(), snapshots: Arc::default() };
        tokio::spawn(bank.clone().count_snapshots());
        Ok(bank)
    }

    async fn count_snapshots(self) {
        loop {
            let before = self.node.status().snapshot;
            tokio::time::sleep(Duration::from_millis(100)).await;
            self.snapshots.fetch_add((self.node.status().snapshot > before).into(), Relaxed);
        }
    }
}

impl<const HAS_STANDBY: bool> Member for Bank<HAS_STANDBY> {
    async fn write(&self, command: Bytes) -> Result<(), Error> {
        let balance = scramble(self.writes.fetch_add(1, Relaxed)) >> 20;
        let account = Account { owner: "y".repeat(command.len()), balance };
        let put = Command::Put { key: key(balance % self.keys), account };
        Ok(self.node.execute(put).await.map(drop)?)
    }

    async fn read(&self) -> Result<u64, Error> {
        Ok(self.node.read(|state| state.bytes).await?)
    }

    async fn count(&self) -> u64 {
        let local = Consistency::Stale { at_least: Index::ZERO };
        // A read can time out during a long pause. The driver asks again.
        self.node.read_with(local, |state| state.bytes).await.unwrap_or(0)
    }

    fn snapshots(&self) -> u64 {
        self.snapshots.load(Relaxed)
    }

    fn is_leader(&self) -> bool {
        self.node.fencing_token().is_some()
    }

    fn term(&self) -> u64 {
        self.node.leadership().current().term.0
    }

    async fn yield_to_first(&self) {
        let _ = self.node.transfer_leadership(NodeId::new(1)).await; // The driver asks again.
    }
}

fn key(number: u64) -> String {
    format!("account/{number:012}")
}
