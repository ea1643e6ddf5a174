//! Nodes whose peers reach them through a tonic server of their program.

use std::time::Duration;

use kontiki::{Builder, PeerPort, StartErrorKind};
use kontiki_grpc::{Connections, listen};
use tonic::transport::Server;

use crate::kit::site::{Running, Site, stop};
use crate::kit::{eventually, propose_many};

/// Starts the server of a founder, and returns its settings.
async fn serve(site: &Site, number: u64) -> Builder {
    let port = PeerPort::new();
    let listener = listen(&site.addresses[number as usize - 1]).await.expect("a free address");
    tokio::spawn(
        Server::builder()
            .add_service(port.clone())
            .serve_with_incoming(Connections::from(listener)),
    );
    site.founder(number).mount(&port).log_retention(Duration::ZERO)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_port_carries_entries_snapshots_and_refusals() {
    let site = Site::new(3);
    let builders = [serve(&site, 1).await, serve(&site, 2).await, serve(&site, 3).await];
    let mut nodes = Vec::new();
    for builder in &builders {
        nodes.push(Running::start(builder.clone()).await);
    }
    for running in &nodes {
        running.settle(3).await;
    }
    stop(nodes.split_off(2)).await;
    let last = propose_many(&nodes[0].node, 5).await;
    for running in &nodes {
        running.read().await;
        running.node.snapshot().await.expect("written");
        eventually("the log is compacted", || running.node.status().base >= last).await;
    }

    let refused = builders[2].clone().data_dir(site.path("empty")).open().await;
    let refused = refused.expect_err("its vote is lost");
    assert_eq!(refused.kind(), StartErrorKind::DiskLost);
    assert!(refused.to_string().ends_with("`Builder::rejoin`"), "{refused}");
    assert_eq!(Running::start(builders[2].clone()).await.read().await.len(), 5);
}
