//! A small service that `.ci/packages` builds outside of the workspace. It uses the engine, the
//! test kit and the client, and through them all other libraries.
//!
//! Arguments: a new data directory, a free address, and the endpoint of a running store.

use kontiki::{App, Context, Node};
use kontiki_client::proto::etcdserverpb::PutRequest;
use kontiki_client::{Client, Timeouts};
use kontiki_testkit::simulation::Outcome::Executed;
use kontiki_testkit::simulation::Simulation;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    value: i64,
}

impl App for Counter {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, _: &Context, amount: i64) -> i64 {
        self.value += amount;
        self.value
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, data, address, store] = &arguments[..] else {
        return Err("usage: service DIRECTORY ADDRESS ENDPOINT".into());
    };

    let mut group = Simulation::new(Counter::default).start();
    assert_eq!(group.execute(1, 40), Executed(40));

    let builder = Node::builder(1).members([(1, address.as_str())]).data_dir(data);
    let node = builder.start(Counter::default()).await?;
    node.execute(40).await?;
    let sum = node.execute(2).await?;

    let client = Client::new(vec![store.parse()?], Timeouts::default());
    client.put(PutRequest::new(data.clone(), sum.to_string())).await?;
    Ok(())
}
