//! A node that serves callers outside, for the crates of an earlier release of Kontiki.
//! `tests/releases/build` builds it, and the tests of hosts call it with today's `Caller`.

use kontiki::{App, CallerLimits, Context, Node};
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error>;

/// Responds with each command, and with the number of commands so far.
#[derive(Default, Serialize, Deserialize)]
pub struct Echo(u64);

impl App for Echo {
    type Command = u64;
    type Response = (u64, u64);

    fn apply(&mut self, _: &Context, command: u64) -> (u64, u64) {
        self.0 += 1;
        (command, self.0)
    }
}

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let [id, dir, addresses] = &arguments[..] else { return Err("expected four arguments".into()) };
    let builder = Node::builder(id.parse()?).members((1..).zip(addresses.split(',')));
    let builder = builder.data_dir(dir).serve_callers(CallerLimits::default());
    let node = builder.start(Echo::default()).await?;
    for _ in std::io::stdin().lines() {
        println!("ok {}", node.read(|echo| echo.0).await?);
    }
    Ok(())
}
