//! The first release of the bank in `tests/service`, for the crates of an earlier release of Kontiki.
//! `tests/releases/build` builds it, and the tests of hosts run the same `Bank` beside it.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::{App, Context, Node};
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error>;

#[derive(Default, Serialize, Deserialize)]
pub struct Bank {
    pub balances: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
pub enum Deposits {
    Deposit { name: String, amount: u64 },
}

impl App for Bank {
    type Command = Deposits;
    type Response = u64;

    fn apply(&mut self, _: &Context, Deposits::Deposit { name, amount }: Deposits) -> u64 {
        *self.balances.entry(name).or_default() += amount;
        amount
    }
}

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let [id, dir, addresses] = &arguments[..] else { return Err("expected four arguments".into()) };
    let builder = Node::builder(id.parse()?).members((1..).zip(addresses.split(',')));
    let builder = builder.data_dir(dir).segment_bytes(1 << 20).log_retention_bytes(0);
    let builder = builder.heartbeat_interval(Duration::from_millis(50));
    let node = builder.election_timeout(Duration::from_millis(500)).start(Bank::default()).await?;
    for line in std::io::stdin().lines() {
        match answer(&node, &line?).await {
            Ok(answer) => println!("ok {answer}"),
            Err(error) => println!("error {error}"),
        }
    }
    Ok(())
}

async fn answer(node: &Node<Bank>, line: &str) -> Result<String, Failure> {
    Ok(match line.split(' ').collect::<Vec<_>>()[..] {
        ["deposit", name, amount] => {
            let deposit = Deposits::Deposit { name: name.into(), amount: amount.parse()? };
            node.execute(deposit).await?.to_string()
        }
        ["read"] => node.read(|bank| format!(r#"{{"balances": {:?}}}"#, bank.balances)).await?,
        ["snapshot"] => node.snapshot().await?.to_string(),
        ["stopped"] => format!("{:?}", node.stopped().await.to_string()),
        _ => return Err("unknown verb".into()),
    })
}
