//! One node of the cluster, with the faults that only the torture test has.

use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::time::Duration;

use kontiki_client::{Client, ClientUrl, HttpUrl, Timeouts};
use kontiki_harness::{Program, Serve, command, ports};
use kontiki_server::cli::Failure;

use super::disk::SmallDisk;
use super::links::NodeNumber;
use super::traces::Traces;

const TIMEOUTS: Timeouts =
    Timeouts { dial: Duration::from_millis(500), command: Duration::from_secs(2) };
/// Ignores SIGXFSZ, then becomes the node.
const IGNORE_LIMITS: &str = r#"trap "" XFSZ; exec "$0" "$@""#;

/// Settings shared by all nodes.
#[derive(Clone, Debug)]
pub(crate) struct Common {
    pub(crate) executable: PathBuf,
    pub(crate) dir: PathBuf,
    pub(crate) flags: Vec<String>,
    /// Peers connect through a proxy.
    pub(crate) has_proxies: bool,
    /// The traces that the nodes write.
    pub(crate) traces: Traces,
}

/// A node, whether its process runs or not.
pub(crate) struct Node {
    node: kontiki_harness::Node,
    pub(crate) number: NodeNumber,
    /// The port to which its peers connect: that of the proxy, if there is one.
    pub(crate) proxy_port: u16,
    /// It joins an existing cluster.
    pub(crate) joins: bool,
    /// It starts with `--restored`.
    pub(crate) is_restored: bool,
    /// The disk with its data, if it has its own.
    pub(crate) disk: Option<SmallDisk>,
    /// A client for this node that does not retry.
    pub(crate) client: Client,
    pub(crate) is_paused: bool,
}

impl Node {
    /// Creates a node without starting it.
    pub(crate) fn new(number: NodeNumber, common: &Common) -> Self {
        let program = Program::Kontiki(common.executable.clone());
        let serve = Serve::new(program, &common.dir, &format!("node{number}"));
        Self {
            number,
            proxy_port: if common.has_proxies { ports::free(1)[0] } else { serve.peer_port },
            joins: false,
            is_restored: false,
            disk: None,
            client: serve.client(TIMEOUTS),
            is_paused: false,
            node: kontiki_harness::Node::new(serve),
        }
    }

    /// Returns the URL for its peers.
    pub(crate) fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.proxy_port)
    }

    /// Returns its part of `--initial-cluster`.
    pub(crate) fn as_member(&self) -> String {
        format!("{}={}", self.serve.name, self.peer_url())
    }

    pub(crate) fn client_url(&self) -> ClientUrl {
        ClientUrl::from(HttpUrl::new("127.0.0.1", self.serve.client_port))
    }

    /// Returns `true` if the process runs and is not paused.
    pub(crate) fn is_awake(&self) -> bool {
        self.is_running() && !self.is_paused
    }

    /// Returns the data directory, as visible to this process.
    pub(crate) fn visible_data_dir(&self) -> PathBuf {
        let dir = &self.serve.data_dir;
        self.disk.as_ref().map_or_else(|| dir.clone(), |disk| disk.outside(dir))
    }

    /// Returns an error about this node, with the end of its log.
    pub(crate) fn error(&self, what: &str) -> Failure {
        Failure::new(self.failure(what))
    }

    pub(crate) fn spawn(&mut self, common: &Common) {
        let mut flags = common.flags.clone();
        flags.push(format!("--initial-advertise-peer-urls={}", self.peer_url()));
        flags.extend(self.joins.then(|| "--initial-cluster-state=existing".to_owned()));
        flags.extend(self.is_restored.then(|| "--restored".to_owned()));
        let trace = common.traces.file_of(&self.serve.name);
        flags.extend(trace.map(|file| format!("--trace={}", file.display())));
        self.serve.extra_args = flags;

        let mut shell = command(if self.disk.is_some() { "nsenter" } else { "sh" });
        if let Some(disk) = &self.disk {
            shell.args(disk.nsenter_args()).arg("sh");
        }
        shell.args(["-c", IGNORE_LIMITS]).arg(&common.executable);
        self.start_with(shell);
        self.is_paused = false;
    }
}

impl Deref for Node {
    type Target = kontiki_harness::Node;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.node
    }
}
