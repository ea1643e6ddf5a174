//! Tests of code that uses a `Node`, on real nodes in memory and in virtual time.
//!
//! `cargo test --example nodes` runs them. docs/test/choose.md explains them.

use kontiki::{App, Context, ExecuteError, Node};
use kontiki_testkit::nodes::Nodes;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Tickets {
    issued: u64,
}

impl App for Tickets {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, _: &Context, (): ()) -> u64 {
        self.issued += 1;
        self.issued
    }
}

/// The code under test, such as the handler of a request.
async fn issue(node: &Node<Tickets>) -> Result<String, ExecuteError> {
    Ok(format!("T-{}", node.execute(()).await?))
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), ExecuteError> {
    let nodes = Nodes::start(3, Tickets::default);
    println!("{}", issue(&nodes[1]).await?);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn tickets_stay_unique_across_a_failover() -> Result<(), kontiki::Error> {
    let mut nodes = Nodes::start(3, Tickets::default);
    assert_eq!(issue(&nodes[1]).await?, "T-1");

    let old = nodes.leader().await;
    nodes.crash(old).await;
    let new = nodes.leader().await;
    assert_eq!(issue(&nodes[new]).await?, "T-2");

    nodes.restart(old).await?;
    assert_eq!(nodes[old].read(|tickets| tickets.issued).await?, 2);
    Ok(())
}
