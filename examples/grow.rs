//! cargo run --example grow
//!
//! All nodes have the same start-up code and share a secret. Three of them found the group, a fourth asks to
//! join it, and a founder leaves.

use std::path::Path;

use kontiki::{App, Context, Error, JoinAs, Node, Secret};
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
    let (one, _two, _three) = tokio::try_join!(start(1, data), start(2, data), start(3, data))?;
    one.execute("written before the growth".into()).await?;

    let four = start(4, data).await?;
    println!("node 4 reads {:?}", four.read(|notes| notes.0.clone()).await?);

    one.leave().await?;
    println!("node 1 has stopped: {:?}", one.status().stopped);
    Ok(())
}
