//! cargo run --example members
//!
//! Replaces a node while the group works: node 4 joins, receives the state, and takes the place of
//! node 1.

use kontiki::membership::{Change, ChangeSet, NewMember};
use kontiki::{App, Context, Node, NodeId};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Notes(Vec<String>);

impl App for Notes {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, _: &Context, note: String) -> usize {
        self.0.push(note);
        self.0.len()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let data = tempfile::tempdir()?;
    let members = [(1, "127.0.0.1:7501"), (2, "127.0.0.1:7502"), (3, "127.0.0.1:7503")];
    let node = |id: u64| Node::builder(id).data_dir(data.path().join(id.to_string()));
    let one = node(1).members(members).start(Notes::default()).await?;
    let two = node(2).members(members).start(Notes::default()).await?;
    let _three = node(3).members(members).start(Notes::default()).await?;
    one.execute("written before the change".into()).await?;

    // Any node takes the change. Node 1 leaves when node 4 has caught up and votes.
    let id = |id| NodeId::new(id).ok_or("zero is not an id");
    let four = NewMember { id: id(4)?, address: "127.0.0.1:7504".into() };
    let changes = vec![Change::AddVoter(four), Change::Remove(id(1)?)];
    two.change_membership(ChangeSet { changes, ..ChangeSet::default() }).await?;

    // Start the new node with the addresses of some members.
    let four = node(4).join(["127.0.0.1:7502", "127.0.0.1:7503"]).start(Notes::default()).await?;

    println!("node 1 has stopped: {}", one.stopped().await);
    println!("node 4 reads {:?}", four.read(|notes| notes.0.clone()).await?);
    println!("members: {:#}", two.membership().current().membership);
    Ok(())
}
