//! The cluster of a rehearsal: three new nodes, or an existing cluster.

use std::path::Path;
use std::time::{Duration, Instant};

use kontiki_client::proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use kontiki_client::{Client, ClientUrl, HttpUrl, Timeouts};
use kontiki_harness::store::agreed_leader;
use kontiki_harness::{Node, Program, Serve};
use kontiki_server::cli::Failure;
use tokio::time::sleep;

use super::RehearseArgs;
use crate::torture::until;

const NODES: usize = 3;
/// Time limit for the start of the cluster.
const START_MAX: Duration = Duration::from_secs(60);
/// Time limit for a graceful shutdown.
const STOP_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);
const TIMEOUTS: Timeouts =
    Timeouts { dial: Duration::from_secs(1), command: Duration::from_secs(2) };

pub(crate) struct Cluster {
    pub(crate) endpoints: Vec<ClientUrl>,
    client: Client,
    /// Empty for an existing cluster.
    nodes: Vec<Node>,
}

impl Cluster {
    /// Starts a cluster, or connects to an existing one, and waits until it grants leases.
    pub(crate) async fn start(args: &RehearseArgs, dir: &Path) -> Result<Self, Failure> {
        let nodes = if args.endpoints.is_empty() { start_nodes(args, dir)? } else { Vec::new() };
        let url = |node: &Node| HttpUrl::new("127.0.0.1", node.serve.client_port).into();
        let endpoints: Vec<_> = nodes.iter().map(url).chain(args.endpoints.clone()).collect();
        let mut cluster =
            Self { client: Client::new(endpoints.clone(), TIMEOUTS), endpoints, nodes };
        cluster.wait_until_ready().await?;
        Ok(cluster)
    }

    /// Returns `true` if the rehearsal started the cluster and may stop its nodes.
    pub(crate) fn is_managed(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Waits until all nodes answer and the cluster grants a lease.
    async fn wait_until_ready(&mut self) -> Result<(), Failure> {
        let started = Instant::now();
        loop {
            let statuses = self.client.statuses().await;
            let answers = statuses.iter().filter(|(_, status)| status.is_ok()).count();
            // The lease expires by itself, and no other program uses the key.
            let lease = LeaseGrantRequest { ttl: 60, id: 0 };
            let ready = answers == statuses.len()
                && self.client.put(PutRequest::new("rehearsal-ready", "")).await.is_ok()
                && self.client.lease_grant(lease).await.is_ok();
            if ready {
                return Ok(());
            }
            self.nodes.iter_mut().try_for_each(Node::check_alive).map_err(Failure::new)?;
            if started.elapsed() > START_MAX {
                let errors = statuses.iter().filter_map(|(_, status)| status.as_ref().err());
                let errors = errors.map(ToString::to_string).collect::<Vec<_>>().join("\n");
                return Err(Failure::new(format!(
                    "the cluster granted no lease within {START_MAX:?}; is it running?\n{errors}"
                )));
            }
            sleep(PAUSE).await;
        }
    }

    /// Kills the leader, waits until another node leads, and restarts it.
    pub(crate) async fn kill_leader(&mut self) -> Result<(), Failure> {
        let mut nodes: Vec<_> = self.nodes.iter().map(|node| node.serve.client(TIMEOUTS)).collect();
        let leader =
            until("the cluster has a leader", async || agreed_leader(&nodes).await).await?;
        self.nodes[leader].kill();
        nodes.remove(leader);
        until("the cluster has a new leader", async || agreed_leader(&nodes).await).await?;
        self.nodes[leader].start();
        self.wait_until_ready().await
    }

    /// Restarts the nodes one by one. Waits until all answer before the next one.
    pub(crate) async fn restart_one_by_one(&mut self) -> Result<(), Failure> {
        for at in 0..self.nodes.len() {
            self.nodes[at].terminate();
            self.nodes[at].exit_within(STOP_MAX).await.map_err(Failure::new)?;
            self.nodes[at].start();
            self.wait_until_ready().await?;
        }
        Ok(())
    }
}

fn start_nodes(args: &RehearseArgs, dir: &Path) -> Result<Vec<Node>, Failure> {
    let program = Program::Kontiki(std::env::current_exe().map_err(Failure::new)?);
    let flags = vec![
        format!("--election-timeout={}", args.election_timeout),
        format!("--heartbeat-interval={}", args.election_timeout / 10),
    ];
    let start = |serve| Serve { extra_args: flags.clone(), ..serve }.start();
    Ok(Serve::cluster(&program, dir, NODES).into_iter().map(start).collect())
}
