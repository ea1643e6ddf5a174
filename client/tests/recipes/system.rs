//! A store with one node, etcd or Kontiki. Dropping it stops the process.

use kontiki_client::Client;
use kontiki_client::proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use kontiki_harness::proxy::Proxy;
use kontiki_harness::{Node, Program, Serve, eventually};
use tempfile::TempDir;

use crate::node::kontiki_cluster;
use crate::{PATIENCE, client};

/// A running store.
pub(crate) struct Store {
    port: u16,
    _node: Node,
    _dir: TempDir,
}

impl Store {
    /// Starts etcd. Returns `None` if it is not installed.
    pub(crate) async fn etcd() -> Option<Self> {
        let dir = TempDir::new().expect("a directory");
        let serve = Serve::new(Program::installed_etcd()?, dir.path(), "one");
        Some(Self::start(serve, dir).await)
    }

    /// Starts Kontiki.
    pub(crate) async fn kontiki() -> Self {
        let dir = TempDir::new().expect("a directory");
        Self::start(kontiki_cluster(dir.path(), 1).remove(0), dir).await
    }

    async fn start(serve: Serve, dir: TempDir) -> Self {
        let port = serve.client_port;
        let mut node = serve.start();
        let client = client(&[port]);
        eventually("the store grants leases", async || {
            node.check_alive().expect("the store runs");
            client.put(PutRequest::new("ready", "")).await.is_ok()
                && client.lease_grant(LeaseGrantRequest { ttl: 60, id: 0 }).await.is_ok()
        })
        .await;
        Self { port, _node: node, _dir: dir }
    }

    /// Returns a client without a proxy. Its timeouts are long, because only calls through a proxy
    /// should fail.
    pub(crate) fn client(&self) -> Client {
        client(&[self.port]).with_command_timeout(PATIENCE)
    }

    /// Starts a proxy for this store.
    pub(crate) async fn proxy(&self) -> Proxy {
        Proxy::to(self.port).await
    }
}
