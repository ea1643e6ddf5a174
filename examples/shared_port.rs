//! cargo run --example shared_port
//!
//! Each node has one port, on which a tonic server carries both Raft and the program's own services.

use std::error::Error;
use std::path::Path;

use kontiki::{App, Context, Node, PeerPort};
use serde::{Deserialize, Serialize};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

const MEMBERS: [(u64, &str); 3] =
    [(1, "127.0.0.1:7591"), (2, "127.0.0.1:7592"), (3, "127.0.0.1:7593")];

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl App for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: &Context, amount: u64) -> u64 {
        self.0 = self.0.wrapping_add(amount);
        self.0
    }
}

async fn start(id: u64, address: &str, dir: &Path) -> Result<Node<Counter>, Box<dyn Error>> {
    let (_, own_service) = tonic_health::server::health_reporter();
    let connections = TcpIncoming::bind(address.parse()?)?.with_nodelay(Some(true));

    let peers = PeerPort::new();
    let server = Server::builder().add_service(own_service).add_service(peers.clone());
    tokio::spawn(server.serve_with_incoming(connections));

    let builder = Node::builder(id).members(MEMBERS).data_dir(dir).mount(&peers);
    Ok(builder.start(Counter::default()).await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;
    let mut nodes = Vec::new();
    for (id, address) in MEMBERS {
        nodes.push(start(id, address, &data.path().join(id.to_string())).await?);
    }
    println!("the counter is {}", nodes[0].execute(42).await?);

    let channel = Channel::from_shared(format!("http://{}", MEMBERS[0].1))?.connect().await?;
    let health = HealthClient::new(channel).check(HealthCheckRequest::default()).await?;
    println!("the other service on that port is {:?}", health.get_ref().status());
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}
