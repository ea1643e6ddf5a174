//! Prints the CPU time per command of three nodes in one process, in microseconds. `compare` beside
//! this file runs it with both encodings.
//!
//! ```text
//!   commands --load deposit|text|numbers default|bincode COUNT
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::codec::Encoding;
use kontiki::{App, Context, Node};
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error>;

const CALLERS: u64 = 64;
const ACCOUNTS: u64 = 10_000;

#[derive(Default, Serialize, Deserialize)]
struct Bank<const IS_BINCODE: bool> {
    balances: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit { name: String, amount: u64 },
    Text { name: String, text: String },
    Numbers { name: String, numbers: Vec<u8> },
}

impl<const IS_BINCODE: bool> App for Bank<IS_BINCODE> {
    const ENCODING: Encoding = if IS_BINCODE { Encoding::Bincode } else { Encoding::MessagePack };
    type Command = Command;
    type Response = Result<u64, String>;

    fn apply(&mut self, _: &Context, command: Command) -> Self::Response {
        let (name, amount) = match command {
            Command::Deposit { name, amount } => (name, amount),
            Command::Text { name, text } => (name, text.len() as u64),
            Command::Numbers { name, numbers } => (name, numbers.len() as u64),
        };
        let balance = self.balances.entry(name).or_default();
        *balance += amount;
        Ok(*balance)
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    // `cargo test` passes its own flags and filters, with which the default load runs.
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [flag, kind, encoding, count] if flag == "--load" => match encoding.as_str() {
            "bincode" => run::<true>(kind, count.parse()?).await,
            _ => run::<false>(kind, count.parse()?).await,
        },
        _ if cfg!(target_os = "linux") => run::<false>("deposit", 1000).await,
        _ => Ok(()),
    }
}

async fn run<const IS_BINCODE: bool>(kind: &str, count: u64) -> Result<(), Failure> {
    let command: fn(String) -> Command = match kind {
        "deposit" => |name| Command::Deposit { name, amount: 100 },
        "text" => |name| Command::Text { name, text: "x".repeat(1024) },
        "numbers" => {
            |name| Command::Numbers { name, numbers: (0..1024).map(|n| n as u8).collect() }
        }
        _ => return Err(format!("unknown kind {kind}; use deposit, text or numbers").into()),
    };
    let dir = tempfile::tempdir()?;
    let [.., high, low] = std::process::id().to_be_bytes();
    let members = [1, 2, 3].map(|id| (id, format!("127.79.{high}.{low}:700{id}")));
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let builder =
            Node::builder(id).members(members.clone()).call_timeout(Duration::from_secs(60));
        let builder = builder.data_dir(dir.path().join(id.to_string()));
        nodes.push(builder.start(Bank::<IS_BINCODE>::default()).await?);
    }
    nodes[0].execute(command("first".into())).await??;
    let leader = &nodes[nodes[0].leader().await.ok_or("stopped")?.get() as usize - 1];
    let before = cpu_seconds()?;
    let mut callers = tokio::task::JoinSet::new();
    for caller in 0..CALLERS {
        let node = leader.clone();
        callers.spawn(async move {
            for number in (caller..count).step_by(CALLERS as usize) {
                let name = format!("account {}", number % ACCOUNTS);
                node.execute(command(name)).await.map_err(|error| error.to_string())??;
            }
            Ok::<_, String>(())
        });
    }
    callers.join_all().await.into_iter().collect::<Result<(), _>>()?;
    println!("{:.2}", (cpu_seconds()? - before) * 1e6 / count as f64);
    Ok(())
}

/// Returns the user and system time of this process, which Linux counts in hundredths of a second.
fn cpu_seconds() -> Result<f64, Failure> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ').skip(11).take(2);
    Ok(fields.map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}
