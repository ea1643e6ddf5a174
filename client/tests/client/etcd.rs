//! A real etcd cluster, if etcd is installed. Dropping it stops the processes.

use std::time::Duration;

use kontiki_client::proto::etcdserverpb::PutRequest;
use kontiki_harness::{Node, Program, Serve, until};
use tempfile::TempDir;
use tokio::sync::{Mutex, MutexGuard};

use crate::client;

/// Only one cluster runs at a time, to limit the load on small machines.
static EXCLUSIVE: Mutex<()> = Mutex::const_new(());

pub(crate) struct Etcd {
    pub(crate) ports: Vec<u16>,
    pub(crate) nodes: Vec<Node>,
    _dir: TempDir,
    _exclusive: MutexGuard<'static, ()>,
}

impl Etcd {
    /// Starts a cluster and waits until it accepts writes. Returns `None` if etcd is not installed.
    pub(crate) async fn start(count: usize) -> Option<Self> {
        let program = Program::installed_etcd()?;
        let exclusive = EXCLUSIVE.lock().await;
        let dir = TempDir::new().expect("a directory");
        let nodes = Serve::cluster(&program, dir.path(), count);
        let ports = nodes.iter().map(|node| node.client_port).collect();
        let nodes = nodes.into_iter().map(Serve::start).collect();
        let etcd = Self { ports, nodes, _dir: dir, _exclusive: exclusive };
        etcd.wait_until_writable().await;
        Some(etcd)
    }

    /// Waits until the cluster accepts a write.
    pub(crate) async fn wait_until_writable(&self) {
        let client = client(&self.ports, Duration::from_secs(2));
        until("etcd accepts writes", async || client.put(PutRequest::new("ready", "")).await.ok())
            .await;
    }
}
