//! The cluster under test: its processes, the links between them, and queries of its state.

use std::collections::BTreeMap;
use std::path::Path;

use kontiki_client::ClientUrl;
use kontiki_client::proto::mvccpb::KeyValue;
use kontiki_harness::store::{common_hash, read_local};
use kontiki_server::admin::Admin;
use kontiki_server::proto::kontiki::InspectResponse;
use tokio::sync::watch;

use super::disk::SmallDisk;
use super::links::Links;
use super::node::{Common, Node};
use super::schedule::{Partition, Target};
use super::until;
use crate::workload::by_key;
use kontiki_server::cli::Failure;

/// The nodes and their links. Dropping it ends all processes.
pub(crate) struct Cluster {
    pub(crate) common: Common,
    pub(crate) nodes: Vec<Node>,
    pub(crate) links: Links,
    pub(crate) endpoints: watch::Sender<Vec<ClientUrl>>,
    /// The reason why no node has a disk that can be filled, if so.
    pub(crate) small_disk: Result<(), String>,
    next_number: usize,
}

impl Cluster {
    /// Starts a cluster and waits for a leader. If `fills_disks` is set and the machine permits it,
    /// one node stores its data on a disk that can be filled.
    pub(crate) async fn start(
        common: Common,
        count: usize,
        seed: u64,
        fills_disks: bool,
    ) -> Result<Self, Failure> {
        let nodes = (1..=count).map(|number| Node::new(number, &common)).collect();
        let links = Links::new(seed).map_err(Failure::new)?;
        let mut cluster = Self {
            common,
            nodes,
            links,
            endpoints: watch::Sender::new(Vec::new()),
            small_disk: Err("not requested".to_owned()),
            next_number: count + 1,
        };
        let members: Vec<String> = cluster.nodes.iter().map(Node::as_member).collect();
        for node in &mut cluster.nodes {
            node.serve.members = members.join(",");
        }
        if fills_disks {
            cluster.mount_small_disk((seed % count as u64) as usize).await;
        }
        for at in 0..count {
            cluster.add_proxy(at)?;
            cluster.start_node(at);
        }
        cluster.publish_endpoints();
        cluster.wait_for_leader().await?;
        Ok(cluster)
    }

    /// Creates a node that does not run yet. Its number is new.
    pub(crate) fn new_node(&mut self) -> Node {
        self.next_number += 1;
        Node::new(self.next_number - 1, &self.common)
    }

    /// Puts the data of a node on a disk that can be filled, if possible.
    async fn mount_small_disk(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        match SmallDisk::mount(&node.serve.data_dir).await {
            Ok(disk) => (node.disk, self.small_disk) = (Some(disk), Ok(())),
            Err(reason) => self.small_disk = Err(reason),
        }
    }

    pub(crate) fn add_proxy(&mut self, at: usize) -> Result<(), Failure> {
        let node = &self.nodes[at];
        if self.common.has_proxies {
            let added = self.links.add(node.number, node.proxy_port, node.serve.peer_port);
            added.map_err(|error| Failure::new(format!("cannot listen: {error}")))?;
        }
        Ok(())
    }

    pub(crate) fn publish_endpoints(&self) {
        self.endpoints.send_replace(self.nodes.iter().map(Node::client_url).collect());
    }

    pub(crate) fn start_node(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.spawn(&self.common);
        self.links.set_process(node.number, node.pid());
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, at: usize) {
        self.nodes[at].kill();
        self.links.set_process(self.nodes[at].number, None);
    }

    pub(crate) fn pause(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.is_running() {
            node.pause();
            node.is_paused = true;
        }
    }

    pub(crate) fn resume(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.is_running() {
            node.resume();
            node.is_paused = false;
        }
    }

    pub(crate) fn cut(&self, links: &[(usize, usize)]) {
        let number = |at: usize| self.nodes[at].number;
        self.links.cut(links.iter().map(|(from, to)| (number(*from), number(*to))));
    }

    /// Fails if a node has ended without being stopped.
    pub(crate) fn check_alive(&mut self) -> Result<(), Failure> {
        self.nodes.iter_mut().try_for_each(|node| node.check_alive()).map_err(Failure::new)
    }

    /// Returns the positions of the nodes that `target` selects.
    pub(crate) async fn find(&self, target: Target) -> Vec<usize> {
        let count = self.nodes.len();
        match target {
            Target::Leader => vec![self.leader().await.unwrap_or(0)],
            Target::Node(at) => vec![at % count],
            Target::Majority(at) => (0..=count / 2).map(|offset| (at + offset) % count).collect(),
            Target::All => (0..count).collect(),
        }
    }

    /// Returns the links that a partition cuts, as (sender, receiver).
    pub(crate) async fn links(&self, partition: Partition) -> Vec<(usize, usize)> {
        let count = self.nodes.len();
        let all = || (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let (isolated, inward, outward) = match partition {
            Partition::Isolate(target) => (self.find(target).await, true, true),
            Partition::DropSent(target) => (self.find(target).await, false, true),
            Partition::DropReceived(target) => (self.find(target).await, true, false),
            Partition::Pair(a, b) => {
                let pair = [a % count, b % count];
                let is_pair = |(from, to): &(usize, usize)| {
                    from != to && pair.contains(from) && pair.contains(to)
                };
                return all().filter(is_pair).collect();
            }
            Partition::Minority(at) => {
                let minority = (0..count.div_ceil(2) - 1).map(|offset| (at + offset) % count);
                (minority.collect(), true, true)
            }
        };
        let crosses = |(from, to): &(usize, usize)| {
            let (leaves, enters) = (isolated.contains(from), isolated.contains(to));
            (leaves && !enters && outward) || (enters && !leaves && inward)
        };
        all().filter(crosses).collect()
    }

    /// Returns the status of a node, if it answers.
    pub(crate) async fn inspect(&self, at: usize) -> Option<InspectResponse> {
        if !self.nodes[at].is_awake() {
            return None;
        }
        self.nodes[at].client.inspect().await.ok()
    }

    /// Returns the node that reports to lead in the highest term.
    pub(crate) async fn leader(&self) -> Option<usize> {
        let mut leader = None;
        for at in 0..self.nodes.len() {
            if let Some(status) = self.inspect(at).await
                && status.role == "leader"
            {
                leader = leader.max(Some((status.term, at)));
            }
        }
        leader.map(|(_, at)| at)
    }

    pub(crate) async fn leader_status(&self) -> Option<InspectResponse> {
        self.inspect(self.leader().await?).await
    }

    pub(crate) async fn wait_for_leader(&self) -> Result<usize, Failure> {
        until("the cluster has a leader", async || self.leader().await).await
    }

    /// Waits until all nodes have reached the same revision. Returns it with the hash of the store,
    /// or fails if the hashes differ.
    pub(crate) async fn wait_until_equal(&self) -> Result<(i64, u32), Failure> {
        let nodes: Vec<_> = self.nodes.iter().map(|node| node.client.clone()).collect();
        let common = until("all nodes reach the same revision", async || common_hash(&nodes).await);
        common.await?.map_err(Failure::new)
    }

    /// Reads all keys with a prefix from one node, in pages.
    pub(crate) async fn read_keys(
        &self,
        at: usize,
        prefix: &str,
    ) -> Result<BTreeMap<String, KeyValue>, Failure> {
        Ok(by_key(read_local(&self.nodes[at].client, prefix).await?.1))
    }

    /// Stops all processes, and unmounts the disk.
    pub(crate) async fn end(mut self) {
        for node in &mut self.nodes {
            node.kill();
            if let Some(disk) = node.disk.take() {
                disk.unmount().await;
            }
        }
    }

    /// Returns the directory of the nodes.
    pub(crate) fn dir(&self) -> &Path {
        &self.common.dir
    }
}
