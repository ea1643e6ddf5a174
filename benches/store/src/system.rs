//! The systems to compare, and their processes.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use kontiki_client::proto::etcdserverpb::cluster_client::ClusterClient;
use kontiki_client::proto::etcdserverpb::{MemberAddRequest, MemberRemoveRequest};
use kontiki_client::{Client, ClientUrl, Options, Retry, Timeouts};
use kontiki_harness::store::agreed_leader;
use kontiki_harness::{Program, Serve};
use serde::Serialize;
use tempfile::TempDir;

use super::resources::{cpu_time, descriptors, disk_usage, file_system, memory};
use kontiki_server::cli::Failure;
use kontiki_server::cluster::{PassThrough, Plan};

pub(super) const NODES: usize = 3;
const JOIN: &str = "--initial-cluster-state=existing";
const READY_MAX: Duration = Duration::from_secs(60);
const STOP_MAX: Duration = Duration::from_secs(10);
const PERIOD: Duration = Duration::from_millis(100);
const TIMEOUTS: Timeouts =
    Timeouts { dial: Duration::from_millis(500), command: Duration::from_secs(2) };

/// A system to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    /// Three nodes of etcd
    Etcd,
    /// Three nodes of Kontiki
    Kontiki,
    /// The null server
    Null,
}

/// A way for a node to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Outage {
    /// The process ends at once (SIGKILL).
    Killed,
    /// The process shuts down (SIGTERM).
    Terminated,
    /// The process stops working, but its connections stay open (SIGSTOP), as in a power failure.
    Frozen,
}

/// The connections between nodes, and with clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Plain,
    /// With certificates on both sides.
    Tls,
}

/// Settings shared by all systems.
pub(super) struct Setup {
    pub(super) etcd: PathBuf,
    pub(super) nodes: usize,
    /// The first client port.
    pub(super) base_port: u16,
    /// The size of the values returned by the null server.
    pub(super) value_bytes: usize,
    /// The null server is always plain.
    pub(super) transport: Transport,
    /// Additional flags of each node. Kontiki has those of etcd.
    pub(super) flags: Vec<String>,
}

/// A temporary directory for the data of all systems. Dropping it deletes the data.
pub(super) struct Workplace {
    dir: TempDir,
    pub(super) file_system: String,
}

impl Workplace {
    /// Creates the directory in `base`, or in the system's temporary directory.
    pub(super) fn open(base: Option<&Path>) -> Result<Self, Failure> {
        let base = or_temporary(base);
        let file_system = file_system(&base);
        if file_system == "tmpfs" {
            eprintln!(
                "note: {} is on tmpfs, where fsync has no cost; choose a disk with --dir",
                base.display()
            );
        }
        let dir = tempfile::Builder::new().prefix("kontiki-bench-").tempdir_in(&base);
        let dir = dir.map_err(|error| {
            Failure::new(format!("cannot create a directory in {}: {error}", base.display()))
        })?;
        Ok(Self { dir, file_system })
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// Returns the directory for data that was chosen, or the system's temporary directory.
pub(super) fn or_temporary(base: Option<&Path>) -> PathBuf {
    base.map_or_else(std::env::temp_dir, Path::to_owned)
}

/// A running system. Dropping it kills its processes.
pub(super) struct System {
    kind: Kind,
    dir: PathBuf,
    version: String,
    nodes: Vec<Node>,
    /// The settings of a client.
    pub(super) options: Options,
}

struct Node {
    endpoint: ClientUrl,
    peer_url: String,
    process: kontiki_harness::Node,
}

impl Node {
    /// Starts a node with the ports, the directory and the certificates of a plan.
    fn start(kind: Kind, plan: &Plan, at: usize, setup: &Setup) -> Result<Self, Failure> {
        let node = &plan.nodes[at];
        let endpoint = ClientUrl::from(plan.client_url(node));
        let peer_url = plan.peer_url(node).to_string();
        let own = plan.program(at)?;
        let mut flags = [&own.args[1..], &setup.flags].concat(); // Without `serve`.
        let program = match kind {
            Kind::Kontiki => Program::Kontiki(own.executable),
            Kind::Etcd => {
                // etcd reads lists of revoked certificates in another format.
                flags.retain(|flag| !flag.contains("crl-file"));
                flags.push(format!("--advertise-client-urls={}", plan.client_url(node)));
                flags.push(format!("--initial-advertise-peer-urls={peer_url}"));
                Program::Etcd(setup.etcd.clone())
            }
            Kind::Null => {
                let listen = format!("--listen=127.0.0.1:{}", node.client_port);
                flags = vec!["null".into(), listen, format!("--value-size={}", setup.value_bytes)];
                Program::Other(own.executable)
            }
        };
        let serve = Serve { extra_args: flags, ..Serve::new(program, &plan.dir, &node.name) };
        Ok(Self { endpoint, peer_url, process: serve.start() })
    }

    fn data_dir(&self) -> &Path {
        &self.process.serve.data_dir
    }
}

impl System {
    pub(super) async fn start(kind: Kind, setup: &Setup, dir: &Path) -> Result<Self, Failure> {
        let dir = dir.join(format!("{kind:?}").to_lowercase());
        std::fs::create_dir_all(&dir)
            .map_err(|error| Failure::new(format!("cannot create {}: {error}", dir.display())))?;
        let ours = format!("kontiki {}", env!("CARGO_PKG_VERSION"));
        let plan = plan(setup, &dir)?;
        plan.check_ports()?;
        plan.save()?;
        let (version, count) = match kind {
            Kind::Etcd => (etcd_version(&setup.etcd).await?, setup.nodes),
            Kind::Kontiki => (ours, setup.nodes),
            Kind::Null => ("the null server on tonic".to_owned(), 1),
        };
        let nodes =
            (0..count).map(|at| Node::start(kind, &plan, at, setup)).collect::<Result<_, _>>()?;
        Ok(Self { kind, dir, version, nodes, options: plan.client_options(TIMEOUTS)? })
    }

    /// Waits until all nodes serve clients. Returns their endpoints, starting with the leader's.
    pub(super) async fn wait_until_ready(&mut self) -> Result<Vec<ClientUrl>, Failure> {
        let started = Instant::now();
        loop {
            if let Some(endpoints) = self.endpoints().await {
                return Ok(endpoints);
            }
            tokio::time::sleep(PERIOD).await;
            self.check()?;
            if started.elapsed() > READY_MAX {
                return Err(Failure::new(self.nodes[0].process.failure("is not ready")));
            }
        }
    }

    /// Fails if a node has exited.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        self.nodes.iter_mut().try_for_each(|node| node.process.check_alive()).map_err(Failure::new)
    }

    /// Returns the endpoints if all nodes answer and agree on a leader.
    async fn endpoints(&self) -> Option<Vec<ClientUrl>> {
        let mut endpoints: Vec<_> = self.nodes.iter().map(|node| node.endpoint.clone()).collect();
        if self.kind == Kind::Null {
            return Options::from(TIMEOUTS).open(&endpoints[0]).await.ok().map(|_| endpoints);
        }
        let all = Client::new(endpoints.clone(), self.options.clone()).without_retries();
        let nodes: Vec<_> = all.per_endpoint().map(|(_, client)| client).collect();
        endpoints[..=agreed_leader(&nodes).await?].rotate_right(1);
        Some(endpoints)
    }

    /// Returns the resident memory of the largest process, in bytes, or 0 if unknown.
    pub(super) fn rss_max(&self) -> u64 {
        self.processes().into_iter().filter_map(|pid| memory(pid, "VmRSS:")).max().unwrap_or(0)
    }

    /// Returns the resident memory of the node at `endpoint`, in bytes, or 0 if unknown.
    pub(super) fn rss_of(&self, endpoint: &ClientUrl) -> u64 {
        let node = self.nodes.iter().find(|node| node.endpoint == *endpoint);
        node.and_then(|node| memory(node.process.pid()?, "VmRSS:")).unwrap_or(0)
    }

    /// Returns the memory of the largest process that the kernel cannot drop, in bytes, or 0 if
    /// unknown. This excludes the data file that etcd maps.
    pub(super) fn anonymous_max(&self) -> u64 {
        self.processes().into_iter().filter_map(|pid| memory(pid, "RssAnon:")).max().unwrap_or(0)
    }

    /// Returns the disk space that the largest node uses, in bytes.
    pub(super) fn disk_max(&self) -> u64 {
        self.nodes.iter().map(|node| disk_usage(node.data_dir())).max().unwrap_or(0)
    }

    /// Returns the same without the log.
    pub(super) fn database_max(&self) -> u64 {
        let database = if self.kind == Kind::Etcd { "member/snap" } else { "store" };
        self.nodes.iter().map(|node| disk_usage(&node.data_dir().join(database))).max().unwrap_or(0)
    }

    /// Returns the number of open files and sockets of the process that has the most.
    pub(super) fn descriptors_max(&self) -> u64 {
        self.processes().into_iter().map(descriptors).max().unwrap_or(0)
    }

    /// Returns the process ids of all running nodes.
    pub(super) fn processes(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(|node| node.process.pid()).collect()
    }

    /// Returns the CPU time used so far by all running nodes.
    pub(super) fn cpu_time(&self) -> Duration {
        cpu_time(&self.processes())
    }

    /// Makes a node fail.
    pub(super) async fn fail(
        &mut self,
        endpoint: &ClientUrl,
        outage: Outage,
    ) -> Result<(), Failure> {
        let process = &mut self.node(endpoint)?.process;
        match outage {
            Outage::Killed => process.kill(),
            Outage::Terminated => stop(process).await,
            Outage::Frozen => process.pause(),
        }
        Ok(())
    }

    /// Ends the outage of a node.
    pub(super) fn recover(&mut self, endpoint: &ClientUrl) -> Result<(), Failure> {
        let node = self.node(endpoint)?;
        if node.process.is_running() {
            node.process.resume();
        } else {
            node.process.start();
        }
        Ok(())
    }

    /// Replaces a node by a new member with the same address and an empty directory. Returns when
    /// its process has started.
    pub(super) async fn replace(&mut self, endpoint: &ClientUrl) -> Result<(), Failure> {
        let client =
            |endpoint: &ClientUrl| Client::new(vec![endpoint.clone()], self.options.clone());
        let others =
            self.nodes.iter().map(|node| &node.endpoint).filter(|other| *other != endpoint);
        let (status, others) = (client(endpoint).status().await?, others.cloned().collect());
        let cluster = Client::new(others, self.options.clone());
        self.fail(endpoint, Outage::Terminated).await?;

        let id = status.header.map_or(0, |header| header.member_id);
        let remove = |channel, request| async move {
            ClusterClient::new(channel).member_remove(request).await
        };
        cluster.call(Retry::Never, MemberRemoveRequest { id }, remove).await?;
        let node = self.node(endpoint)?;
        std::fs::remove_dir_all(node.data_dir()).map_err(|error| {
            Failure::new(format!("cannot remove {}: {error}", node.data_dir().display()))
        })?;
        // Freeing the old data keeps the disk busy, and is no part of what is measured next.
        rustix::fs::sync();
        let peer_ur_ls = vec![node.peer_url.clone()];
        cluster.add_member(MemberAddRequest { peer_ur_ls, is_learner: false }).await?;
        node.process.serve.extra_args.push(JOIN.to_owned());
        node.process.start();
        Ok(())
    }

    /// Adds a learner to a cluster without TLS. Returns its endpoint when its process has started.
    pub(super) async fn add_learner(&mut self, mut setup: Setup) -> Result<ClientUrl, Failure> {
        let at = self.nodes.len();
        setup.nodes = at + 1;
        setup.flags.push(JOIN.to_owned());
        // The directory of a plan fixes its number of nodes.
        let plan = plan(&setup, &self.dir.join("grown"))?;
        plan.save()?;
        let cluster = Client::new(vec![self.nodes[0].endpoint.clone()], self.options.clone());
        let peer_ur_ls = vec![plan.peer_url(&plan.nodes[at]).to_string()];
        cluster.add_member(MemberAddRequest { peer_ur_ls, is_learner: true }).await?;
        self.nodes.push(Node::start(self.kind, &plan, at, &setup)?);
        Ok(self.nodes[at].endpoint.clone())
    }

    fn node(&mut self, endpoint: &ClientUrl) -> Result<&mut Node, Failure> {
        let node = self.nodes.iter_mut().find(|node| node.endpoint == *endpoint);
        node.ok_or_else(|| Failure::new(format!("no node listens on {endpoint}")))
    }

    pub(super) fn version(&self) -> String {
        self.version.clone()
    }

    pub(super) async fn stop(mut self) {
        for node in &mut self.nodes {
            stop(&mut node.process).await;
        }
    }
}

/// Stops a node with SIGTERM, and kills it if it takes too long.
async fn stop(node: &mut kontiki_harness::Node) {
    if node.is_running() {
        node.terminate();
        drop(node.exit_within(STOP_MAX).await);
    }
}

fn plan(setup: &Setup, dir: &Path) -> Result<Plan, Failure> {
    let pass = PassThrough {
        heartbeat_interval: Some(100),
        election_timeout: Some(1000),
        tls: setup.transport == Transport::Tls,
        ..PassThrough::default()
    };
    Plan::open(dir, Some(setup.nodes), Some(setup.base_port), &pass)
}

async fn etcd_version(etcd: &Path) -> Result<String, Failure> {
    let output = tokio::process::Command::new(etcd).arg("--version").output().await;
    let output = output.map_err(|error| {
        Failure::new(format!("cannot run {}: {error}; see --etcd", etcd.display()))
    })?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    // Another server names itself.
    Ok(version.map_or_else(
        || text.lines().next().unwrap_or("etcd").to_owned(),
        |version| format!("etcd {version}"),
    ))
}
