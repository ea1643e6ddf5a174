//! The Rust code in the manual of the newest release that none of its examples contains. `check-api` compiles it.

use kontiki::{App, Node};

/// From `docs/embed/calls.md`.
#[allow(dead_code, unused_variables)]
async fn keys<A: App<Command = u64>>(node: Node<A>) -> Result<(), kontiki::Error> {
    let first = node.execute_with_key("deposit 7 of alice", 100).await?;
    let same = node.execute_with_key("deposit 7 of alice", 100).await?; // has no effect
    Ok(())
}

fn main() {}
