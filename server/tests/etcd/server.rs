//! The server processes, each with an empty directory and its own ports. Dropping a server kills
//! its process and removes its directory.

use std::path::{Path, PathBuf};
use std::process::Command;

use kontiki_harness::{Node, Program, Serve, until};
use tonic::transport::{Channel, Endpoint};

/// The version of etcd to compare with. `tests/clients/kit/packages.py` builds it.
const VERSION: &str = "3.7.4";

/// An etcd binary.
pub struct Etcd(PathBuf);

impl Etcd {
    /// Finds the etcd binary, or returns why there is none.
    pub fn find() -> Result<Self, String> {
        let home = format!("../target/clients/etcd-{VERSION}/etcd");
        let path = match std::env::var_os("KONTIKI_ETCD") {
            Some(path) => path.into(),
            None => Path::new(env!("CARGO_MANIFEST_DIR")).join(home),
        };
        let output = Command::new(&path).arg("--version").output();
        let output = output.map_err(|error| {
            format!("cannot run {}: {error}; build it with tests/clients/etcd", path.display())
        })?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
        match version {
            Some(VERSION) => Ok(Self(path)),
            _ => Err(format!("{} is not etcd {VERSION}, but {version:?}", path.display())),
        }
    }

    /// Returns the path of the etcdctl binary.
    pub fn etcdctl(&self) -> PathBuf {
        self.0.with_file_name("etcdctl")
    }

    /// Returns the names of all settings in the output of `--help`.
    pub fn flags(&self) -> Vec<String> {
        let output = Command::new(&self.0).arg("--help").output().expect("etcd runs");
        let help = [output.stdout, output.stderr].concat();
        let help = String::from_utf8_lossy(&help).into_owned();
        let flags = help.lines().filter_map(|line| line.strip_prefix("  --"));
        flags.filter_map(|line| line.split(' ').next().map(str::to_owned)).collect()
    }

    pub fn program(&self) -> Program {
        Program::Etcd(self.0.clone())
    }
}

pub fn kontiki() -> Program {
    Program::Kontiki(env!("CARGO_BIN_EXE_kontiki").into())
}

/// A running server.
pub struct Server {
    pub name: &'static str,
    pub node: Node,
    pub channel: Channel,
    _directory: tempfile::TempDir,
}

impl Server {
    /// Starts a server, and waits until it is ready. `prepare` may fill its data directory.
    pub async fn start(name: &'static str, program: Program, prepare: impl FnOnce(&Serve)) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut serve = Serve::new(program, directory.path(), "node");
        serve.members = serve.as_member();
        serve.has_short_timeouts = false;
        let flags = ["--watch-progress-notify-interval=1s", "--log-level=error"];
        serve.extra_args = flags.map(str::to_owned).into();
        prepare(&serve);
        let mut node = serve.start();
        let channel = connect(name, &mut node).await;
        Self { name, node, channel, _directory: directory }
    }

    /// Kills the server, restarts it, and waits until it is ready.
    pub async fn restart(&mut self) {
        self.node.kill();
        self.node.start();
        self.channel = connect(self.name, &mut self.node).await;
    }

    /// Panics with the log of the server if its process has ended.
    pub fn assert_alive(&mut self) {
        assert!(!self.node.has_exited(), "{} exited:\n{}", self.name, self.node.log());
    }

    /// Returns the address for clients, as `HOST:PORT`.
    pub fn endpoint(&self) -> String {
        self.node.serve.endpoint()
    }
}

/// Waits until the server answers a linearizable read.
async fn connect(name: &str, node: &mut Node) -> Channel {
    let url = format!("http://{}", node.serve.endpoint());
    let endpoint = Endpoint::from_shared(url).expect("an address");
    until(&format!("{name} is ready"), async || {
        assert!(!node.has_exited(), "{name} does not start:\n{}", node.log());
        let channel = endpoint.connect().await.ok()?;
        crate::call::is_ready(&channel).await.then_some(channel)
    })
    .await
}
