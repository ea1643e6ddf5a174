//! cargo run --example rejoin
//!
//! A node loses its disk, and comes back with the same address and the same settings, as a pod of a
//! StatefulSet does.

use std::time::Duration;

use kontiki::{App, Builder, Context, Node, StartError, StartErrorKind};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Notes(Vec<String>);

impl App for Notes {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: &Context, note: String) {
        self.0.push(note);
    }
}

/// Starts a node, and retries while the cause of a failure may pass.
async fn start(builder: Builder) -> Result<Node<Notes>, StartError> {
    use StartErrorKind::{AddressInUse, Locked, Unreachable};
    loop {
        match builder.clone().start(Notes::default()).await {
            Err(error) if matches!(error.kind(), Locked | AddressInUse | Unreachable) => {
                eprintln!("retrying: {error}");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            started => return started,
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let data = tempfile::tempdir()?;
    let dir = |id: u64| data.path().join(id.to_string());
    let members = [(1, "127.0.0.1:7531"), (2, "127.0.0.1:7532"), (3, "127.0.0.1:7533")];

    let node = |id| Node::builder(id).members(members).data_dir(dir(id)).rejoin();

    let one = start(node(1)).await?;
    let _two = start(node(2)).await?;
    let three = start(node(3)).await?;
    three.execute("written before the loss".into()).await?;
    // Let the group record the disks of its members.
    tokio::time::sleep(Duration::from_secs(1)).await;

    three.shutdown().await;
    std::fs::remove_dir_all(dir(3))?;
    let three = start(node(3)).await?;

    println!("node 3 reads {:?}", three.read(|notes| notes.0.clone()).await?);
    println!("it is now member {}", three.status().given);
    println!("members: {:#}", one.membership().current().membership);
    Ok(())
}
