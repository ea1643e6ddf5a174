//! A real cluster of etcd or Kontiki. Dropping it stops the processes.

use std::path::Path;
use std::time::Duration;

use kontiki_client::proto::etcdserverpb::PutRequest;
use kontiki_harness::{Node, Program, Serve, until};
use tempfile::TempDir;
use tokio::sync::{Mutex, MutexGuard};

use crate::client;
use crate::node::kontiki_cluster;

/// Only one cluster runs at a time, to limit the load on small machines.
static EXCLUSIVE: Mutex<()> = Mutex::const_new(());

/// Runs each test on etcd and on Kontiki, with the given number of nodes.
macro_rules! each_system {
    ($($(#[$attribute:meta])* $test:ident: $count:literal),+ $(,)?) => {
        mod on_etcd {
            $(#[tokio::test]
            $(#[$attribute])*
            async fn $test() {
                if let Some(cluster) = super::Cluster::etcd($count).await {
                    super::$test(cluster).await;
                }
            })+
        }
        mod on_kontiki {
            $(#[tokio::test]
            $(#[$attribute])*
            async fn $test() {
                super::$test(super::Cluster::kontiki($count).await).await;
            })+
        }
    };
}
pub(crate) use each_system;

pub(crate) struct Cluster {
    pub(crate) ports: Vec<u16>,
    pub(crate) nodes: Vec<Node>,
    _dir: TempDir,
    _exclusive: MutexGuard<'static, ()>,
}

impl Cluster {
    /// Starts etcd and waits until it accepts writes. Returns `None` if it is not installed.
    pub(crate) async fn etcd(count: usize) -> Option<Self> {
        let program = Program::installed_etcd()?;
        Some(Self::start(|dir| Serve::cluster(&program, dir, count)).await)
    }

    /// Starts Kontiki and waits until it accepts writes.
    pub(crate) async fn kontiki(count: usize) -> Self {
        Self::start(|dir| kontiki_cluster(dir, count)).await
    }

    async fn start(plan: impl FnOnce(&Path) -> Vec<Serve>) -> Self {
        let exclusive = EXCLUSIVE.lock().await;
        let dir = TempDir::new().expect("a directory");
        let nodes = plan(dir.path());
        let ports = nodes.iter().map(|node| node.client_port).collect();
        let nodes = nodes.into_iter().map(Serve::start).collect();
        let cluster = Self { ports, nodes, _dir: dir, _exclusive: exclusive };
        cluster.wait_until_writable().await;
        cluster
    }

    /// Waits until the cluster accepts a write.
    pub(crate) async fn wait_until_writable(&self) {
        let client = client(&self.ports, Duration::from_secs(2));
        until("the cluster accepts writes", async || {
            client.put(PutRequest::new("ready", "")).await.ok()
        })
        .await;
    }
}
