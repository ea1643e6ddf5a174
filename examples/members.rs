//! cargo run --example members
//!
//! All nodes have the same start-up code and share a secret. Three of them found the group, and a fourth asks
//! to join it. Then a node loses its disk, a founder leaves, and an operator replaces another one.

use std::path::Path;

use kontiki::membership::{Change, ChangeSet, NewMember};
use kontiki::{App, Context, Error, JoinAs, Node, NodeId, Secret};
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

fn address(id: u64) -> String {
    format!("127.0.0.1:762{id}")
}

async fn start(id: u64, data: &Path) -> Result<Node<Notes>, Error> {
    let secret = Secret::new(std::fs::read_to_string(data.join("secret"))?)?;
    let builder = Node::builder(id)
        .members((1..=3).map(|id| (id, address(id))))
        .address(address(id))
        .auto_join(JoinAs::Voter)
        .rejoin()
        .secret(&secret);
    Ok(builder.data_dir(data.join(id.to_string())).start(Notes::default()).await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let data = dir.path();
    // Make your own with `openssl rand -hex 32`.
    std::fs::write(data.join("secret"), "example-5d08c7a1f4b93e62a7c0d19e4b")?;
    let (one, two, three) = tokio::try_join!(start(1, data), start(2, data), start(3, data))?;
    one.execute("written before the growth".into()).await?;

    let four = start(4, data).await?;
    println!("node 4 reads {:?}", four.read(|notes| notes.0.clone()).await?);

    // The same code starts a node whose disk is empty.
    three.read(|_| ()).await?;
    three.shutdown().await;
    std::fs::remove_dir_all(data.join("3"))?;
    let three = start(3, data).await?;
    three.read(|_| ()).await?;
    println!("node 3 is back as {}", three.status().given);
    let mut members = four.membership();
    while members.current().membership.members().len() > 4 {
        members.changed().await; // The old member leaves when the new one votes.
    }

    one.leave().await?;
    println!("node 1 has stopped: {:?}", one.status().stopped);

    // Any node takes a change. Node 2 leaves when node 5 has caught up and votes.
    let id = |id| NodeId::new(id).ok_or("zero is not an id");
    let five = NewMember { id: id(5)?, address: address(5) };
    let changes = vec![Change::AddVoter(five), Change::Remove(id(2)?)];
    four.change_membership(ChangeSet { changes, ..ChangeSet::default() }).await?;
    let _five = start(5, data).await?;
    println!("node 2 has stopped: {:?}", two.stopped().await);
    Ok(())
}
