//! One node of the cluster: its settings and its process.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kontiki_client::HttpUrl;
use kontiki_client::{Client, ClientUrl, Timeouts};

use super::disk::SmallDisk;
use super::links::NodeNumber;
use super::traces::Traces;
use kontiki_server::cli::Failure;
use kontiki_server::cluster::process::{Process, Program, last_lines};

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
    pub(crate) number: NodeNumber,
    pub(crate) name: String,
    pub(crate) client_port: u16,
    /// The port on which it listens for peers.
    pub(crate) peer_port: u16,
    /// The port to which its peers connect: that of the proxy, if there is one.
    pub(crate) proxy_port: u16,
    pub(crate) data_dir: PathBuf,
    /// The value of `--initial-cluster`.
    pub(crate) members: String,
    /// It joins an existing cluster.
    pub(crate) joins: bool,
    /// It starts with `--restored`.
    pub(crate) is_restored: bool,
    /// The disk with its data, if it has its own.
    pub(crate) disk: Option<SmallDisk>,
    pub(crate) process: Option<Process>,
    client: Client,
    pub(crate) is_paused: bool,
}

impl Node {
    /// Creates a node without starting it.
    pub(crate) fn new(number: NodeNumber, common: &Common) -> Result<Self, Failure> {
        let ports = kontiki_server::ports::free(3);
        let name = format!("node{number}");
        let url = ClientUrl::from(HttpUrl::new("127.0.0.1", ports[0]));
        Ok(Self {
            number,
            client_port: ports[0],
            peer_port: ports[1],
            proxy_port: if common.has_proxies { ports[2] } else { ports[1] },
            data_dir: common.dir.join(&name),
            name,
            members: String::new(),
            joins: false,
            is_restored: false,
            disk: None,
            process: None,
            client: Client::new(vec![url], TIMEOUTS).without_retries(),
            is_paused: false,
        })
    }

    /// Returns the URL for its peers.
    pub(crate) fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.proxy_port)
    }

    /// Returns its part of `--initial-cluster`.
    pub(crate) fn as_member(&self) -> String {
        format!("{}={}", self.name, self.peer_url())
    }

    pub(crate) fn client_url(&self) -> ClientUrl {
        ClientUrl::from(HttpUrl::new("127.0.0.1", self.client_port))
    }

    /// Returns a client for this node that does not retry.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns `true` if the process runs and is not paused.
    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some() && !self.is_paused
    }

    /// Returns the data directory, as visible to this process.
    pub(crate) fn visible_data_dir(&self) -> PathBuf {
        let dir = &self.data_dir;
        self.disk.as_ref().map_or_else(|| dir.clone(), |disk| disk.outside(dir))
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.data_dir.with_extension("log")
    }

    /// Returns the end of its log file, for error messages.
    pub(crate) fn log_tail(&self) -> String {
        format!("the log {} ends with:\n{}", self.log().display(), last_lines(&self.log(), 6))
    }

    pub(crate) fn spawn(&mut self, common: &Common) -> Result<u32, Failure> {
        assert!(self.process.is_none(), "{} runs already", self.name);
        let process = self.program(common).spawn().map_err(Failure::new)?;
        let id = process.pid().ok_or_else(|| Failure::new("a node exited at once"))?;
        (self.process, self.is_paused) = (Some(process), false);
        Ok(id)
    }

    fn program(&self, common: &Common) -> Program {
        let url = |port| format!("http://127.0.0.1:{port}");
        let mut node = vec![
            common.executable.display().to_string(),
            "serve".to_owned(),
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--listen-client-urls={}", url(self.client_port)),
            format!("--listen-peer-urls={}", url(self.peer_port)),
            format!("--initial-advertise-peer-urls={}", self.peer_url()),
            format!("--initial-cluster={}", self.members),
            format!("--initial-cluster-state={}", if self.joins { "existing" } else { "new" }),
            // Exits when this process ends.
            "--stop-with-stdin".to_owned(),
        ];
        node.extend(common.flags.iter().cloned());
        node.extend(self.is_restored.then(|| "--restored".to_owned()));
        let trace = common.traces.file_of(&self.name);
        node.extend(trace.map(|file| format!("--trace={}", file.display())));
        let shell = ["-c".to_owned(), IGNORE_LIMITS.to_owned()];
        let (executable, args) = match &self.disk {
            None => ("sh", shell.into_iter().chain(node).collect()),
            Some(disk) => {
                let inside = ["sh".to_owned()].into_iter().chain(shell).chain(node);
                ("nsenter", disk.nsenter_args().into_iter().chain(inside).collect())
            }
        };
        Program {
            executable: Path::new(executable).to_owned(),
            args,
            supervised_args: Vec::new(),
            log: self.log(),
        }
    }
}
