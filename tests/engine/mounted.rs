//! Nodes whose peers reach them through a tonic server of their program.

use std::time::Duration;

use kontiki::{Builder, Caller, CallerLimits, PeerPort, StartErrorKind};
use kontiki_grpc::{Connections, listen};
use tonic::transport::Server;

use crate::kit::journals::{Command, Journal};
use crate::kit::site::{Running, Site, stop};
use crate::kit::{LIMIT, eventually, propose_many};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_port_serves_callers_within_their_limits() {
    let site = Site::new(1);
    let mut limits = CallerLimits::default();
    limits.connections = 1;
    let builder = serve(&site, 1).await.serve_callers(limits);
    let node = builder.start(Journal::default()).await.expect("starts");
    let connect = || {
        Caller::builder(&site.addresses).election_timeout(LIMIT / 4).call_timeout(LIMIT).connect()
    };
    let caller = connect().await.expect("connects");
    caller.root::<Journal>().execute(Command::Note("a".into())).await.expect("executed");
    assert_eq!(node.read(|it| it.notes.concat()).await, Ok("a".into()));
    let error = connect().await.expect_err("refused");
    assert!(error.to_string().contains("CallerLimits::connections"), "{error}");
    node.shutdown().await;
}
