//! cargo run --example backup
//!
//! Backs a group up, loses all disks, and restores it. Then loses a majority, and continues with the
//! one node that is left.

use kontiki::{App, Context, Node};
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

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let data = tempfile::tempdir()?;
    let file = data.path().join("notes.backup");
    let members = [(1, "127.0.0.1:7521"), (2, "127.0.0.1:7522"), (3, "127.0.0.1:7523")];
    let dir = |id: u64| data.path().join(id.to_string());
    let node = |id| Node::builder(id).members(members).data_dir(dir(id));

    let one = node(1).start(Notes::default()).await?;
    let two = node(2).start(Notes::default()).await?;
    one.execute("before the backup".into()).await?;

    let backup = two.backup(&file).await?;
    println!("saved {} bytes, up to entry {}", backup.len_bytes, backup.snapshot.last.index);

    one.execute("after the backup".into()).await?;
    for (id, node) in [(1, one), (2, two)] {
        node.shutdown().await;
        std::fs::remove_dir_all(dir(id))?;
    }

    let one = node(1).found_from_backup(&file).start(Notes::default()).await?;
    let two = node(2).found_from_backup(&file).start(Notes::default()).await?;
    let three = node(3).found_from_backup(&file).start(Notes::default()).await?;

    one.execute("after the restore".into()).await?;
    println!("restored: {:?}", three.read(|notes| notes.0.clone()).await?);
    for node in [one, two, three] {
        node.shutdown().await;
    }

    // Nodes 2 and 3 never come back.
    let lost_cluster_id = node(1).open().await?.cluster_id();

    let one = node(1).recover(1, lost_cluster_id).start(Notes::default()).await?;

    println!("recovered: {:?}", one.read(|notes| notes.0.clone()).await?);
    Ok(())
}
