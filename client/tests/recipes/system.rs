//! A store with one node, etcd or Kontiki. Dropping it stops the process.

use std::path::Path;
use std::process::Command;

use kontiki_client::Client;
use kontiki_client::proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use kontiki_harness::proxy::Proxy;
use kontiki_harness::{Process, Program, Serve, command, eventually, free_address, ports};
use kontiki_server::config::{ServeConfig, Settings};
use tempfile::TempDir;

use crate::{PATIENCE, client};

/// The environment variable with the configuration file of [`node`].
const CONFIG_FILE: &str = "RECIPES_CONFIG_FILE";

/// A running store.
pub(crate) struct Store {
    port: u16,
    _process: Process,
    _dir: TempDir,
}

impl Store {
    /// Starts etcd. Returns `None` if it is not installed.
    pub(crate) async fn etcd() -> Option<Self> {
        let dir = TempDir::new().expect("a directory");
        let serve = Serve::new(Program::installed_etcd()?, dir.path(), "one");
        let mut etcd = command(serve.program.path());
        Some(Self::start(etcd.args(serve.args()), serve.client_port, dir).await)
    }

    /// Starts this program again as [`node`], because cargo builds no binaries of other packages.
    pub(crate) async fn kontiki() -> Self {
        let dir = TempDir::new().expect("a directory");
        let port = ports::free(1)[0];
        let config = format!(
            "listen-client-urls = 'http://127.0.0.1:{port}'\nlisten-peer-urls = 'http://{}'\n",
            free_address()
        );
        std::fs::write(dir.path().join("node.toml"), config).expect("written");
        let mut node = command(std::env::current_exe().expect("this program"));
        node.args(["--exact", "system::node", "--nocapture"]).env(CONFIG_FILE, "node.toml");
        Self::start(node.current_dir(dir.path()), port, dir).await
    }

    async fn start(command: &mut Command, port: u16, dir: TempDir) -> Self {
        let log = dir.path().join("log");
        let mut process = Process::spawn_logging(command, &log);
        let client = client(&[port]);
        eventually("the store grants leases", async || {
            assert_eq!(process.status(), None, "{:?}", std::fs::read_to_string(&log));
            client.put(PutRequest::new("ready", "")).await.is_ok()
                && client.lease_grant(LeaseGrantRequest { ttl: 60, id: 0 }).await.is_ok()
        })
        .await;
        Self { port, _process: process, _dir: dir }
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

/// Runs the store in the process that [`Store::kontiki`] starts, and does nothing otherwise.
#[tokio::test]
async fn node() {
    let Some(file) = std::env::var_os(CONFIG_FILE) else { return };
    let settings = Settings::from_file(Path::new(&file)).expect("a valid file");
    let config = ServeConfig::resolve(settings).expect("valid settings");
    kontiki_server::server::run(config, std::future::pending()).await.expect("the store runs");
}
