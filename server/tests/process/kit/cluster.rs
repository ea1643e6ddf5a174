//! A cluster of three nodes in a temporary directory, to which further nodes can be added.

use std::path::Path;

use kontiki_harness::store::{agreed_leader, common_hash};
use kontiki_server::proto::kontiki::InspectResponse;
use kontiki_server::proto::kontiki::member_change::Change;
use kontiki_server::proto::mvccpb::KeyValue;
use tempfile::TempDir;

use super::operator::add_voter;
use super::{
    Acknowledged, Client, Node, Serve, eventually, lost_or_duplicated, ports, program, until,
};

/// Followers give up a silent leader after half of this time, which is longer than the stalls of a
/// busy machine.
const STEADY: &str = "--election-timeout=3000";

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    /// Declared after the nodes, so that it is removed after they are killed.
    dir: TempDir,
}

impl Cluster {
    /// Starts a new cluster, and waits for a leader.
    pub(crate) async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// Starts a new cluster with additional flags, and waits for a leader.
    pub(crate) async fn start_with(flags: &[&str]) -> Self {
        let mut cluster = Self::plan("trio");
        cluster.launch(flags).await;
        cluster
    }

    /// Starts the nodes of a planned cluster with additional flags, and waits for a leader.
    pub(crate) async fn launch(&mut self, flags: &[&str]) {
        for node in &mut self.nodes {
            node.serve.extra_args = flags.iter().map(|&flag| flag.to_owned()).collect();
        }
        self.start_all();
        self.leader().await;
    }

    /// Starts a new cluster that keeps its leader; see [`launch_steady`](Self::launch_steady).
    pub(crate) async fn start_steady() -> Self {
        let mut cluster = Self::plan("trio");
        cluster.launch_steady().await;
        cluster
    }

    /// Starts the nodes of a planned cluster with a long election timeout, and waits until the
    /// cluster has [settled](Self::settled).
    ///
    /// An election leaves the outcome of pending writes unknown. Use this method if a test cannot
    /// repeat its writes, or compares terms.
    pub(crate) async fn launch_steady(&mut self) {
        // The first node starts with the short timeout, so that the first election is early. The
        // others notice its end at once.
        for node in &mut self.nodes[1..] {
            node.serve.extra_args.push(STEADY.to_owned());
        }
        self.start_all();
        self.settled().await;
        self.nodes[0].kill();
        self.nodes[0].serve.extra_args.push(STEADY.to_owned());
        self.leader_among(&[1, 2]).await;
        self.nodes[0].start();
        self.leader().await;
        self.settled().await;
    }

    /// Waits until the first three nodes know the names and the data directories of all members.
    /// A new cluster appends these entries by itself, after its first election.
    pub(crate) async fn settled(&self) {
        for at in 0..3 {
            self.until(at, "the node knows all members", |it| {
                let mut members = it.members.iter();
                it.applied >= it.membership_index
                    && members.all(|member| !member.name.is_empty() && member.incarnation != 0)
            })
            .await;
        }
    }

    /// Creates a new cluster without starting it.
    pub(crate) fn plan(token: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let nodes = Serve::cluster(&program(), dir.path(), 3).into_iter();
        let nodes = nodes.map(|serve| Node::new(Serve { token: token.to_owned(), ..serve }));
        Self { nodes: nodes.collect(), dir }
    }

    /// Sets `--initial-cluster` of all nodes to their current addresses.
    pub(crate) fn set_initial_cluster(&mut self) {
        let members: Vec<_> = self.nodes.iter().map(|node| node.serve.as_member()).collect();
        self.nodes.iter_mut().for_each(|node| node.serve.members = members.join(","));
    }

    /// Returns the directory that contains the data directories of all nodes.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the flags of a node that joins the cluster after it was added.
    pub(crate) fn plan_joiner(&self, name: &str) -> Serve {
        let ports = ports(2);
        let first = &self.nodes[0].serve;
        let mut serve = Serve {
            name: name.to_owned(),
            client_port: ports[0],
            peer_port: ports[1],
            data_dir: self.dir.path().join(name),
            ..first.clone()
        };
        serve.members = format!("{},{}", first.members, serve.as_member());
        serve.extra_args.push("--initial-cluster-state=existing".to_owned());
        serve
    }

    /// Adds a voter with this id together with `others`, starts it, and appends it to `nodes`.
    pub(crate) async fn join(&mut self, via: usize, serve: Serve, id: u64, others: &[Change]) {
        let mut changes = vec![add_voter(id, serve.peer_url())];
        changes.extend_from_slice(others);
        self.client(via).change_with_retry(&changes).await;
        self.nodes.push(serve.start());
    }

    /// Waits until the members are exactly these voters, according to the node `via`.
    pub(crate) async fn voters(&self, via: usize, expected: &[u64]) {
        let mut expected = expected.to_vec();
        expected.sort_unstable();
        until(&format!("the voters are {expected:?}"), async || {
            let members = self.client(via).inspect().await.ok()?.members;
            let mut ids: Vec<u64> = members.iter().map(|member| member.id).collect();
            ids.sort_unstable();
            let all_vote = members.iter().all(|member| member.state == "voter");
            (all_vote && ids == expected).then_some(())
        })
        .await;
    }

    /// Waits until the state of the node `at` satisfies `holds`, and returns it.
    pub(crate) async fn until(
        &self,
        at: usize,
        what: &str,
        holds: impl Fn(&InspectResponse) -> bool,
    ) -> InspectResponse {
        until(what, async || self.client(at).inspect().await.ok().filter(&holds)).await
    }

    /// Returns the state of a node, once it answers.
    pub(crate) async fn inspect(&self, at: usize) -> InspectResponse {
        self.until(at, "a node answers", |_| true).await
    }

    /// Returns the member id of a node.
    pub(crate) async fn id(&self, at: usize) -> u64 {
        self.inspect(at).await.member_id
    }

    /// Returns the term of a node.
    pub(crate) async fn term(&self, at: usize) -> u64 {
        until("a node reports its term", async || self.client(at).status().await.ok())
            .await
            .raft_term
    }

    /// Returns the ids of the first three nodes.
    pub(crate) async fn ids(&self) -> [u64; 3] {
        [self.id(0).await, self.id(1).await, self.id(2).await]
    }

    pub(crate) fn start_all(&mut self) {
        for node in &mut self.nodes {
            node.start();
        }
    }

    pub(crate) fn kill_all(&mut self) {
        for node in &mut self.nodes {
            node.kill();
        }
    }

    pub(crate) fn client(&self, at: usize) -> Client {
        Client::to(&self.endpoint(at))
    }

    /// Returns the client address of a node.
    pub(crate) fn endpoint(&self, at: usize) -> String {
        self.nodes[at].serve.endpoint()
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        (0..self.nodes.len()).map(|at| self.endpoint(at)).collect()
    }

    pub(crate) fn client_ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.serve.client_port).collect()
    }

    /// Waits until all nodes in `among` agree that one of them is the leader, and returns its
    /// index.
    pub(crate) async fn leader_among(&self, among: &[usize]) -> usize {
        let nodes: Vec<_> = among.iter().map(|at| self.client(*at).0).collect();
        among[until("the nodes agree on a leader", async || agreed_leader(&nodes).await).await]
    }

    /// Waits until the first three nodes agree on a leader, and returns its index.
    pub(crate) async fn leader(&self) -> usize {
        self.leader_among(&[0, 1, 2]).await
    }

    /// Makes the node `at` the leader. The request goes through another node.
    pub(crate) async fn make_leader(&self, at: usize) {
        let id = self.id(at).await;
        eventually(&format!("n{} leads", at + 1), async || {
            // The attempt may fail because the node leads already.
            let _ = self.client((at + 1) % 3).transfer(Some(id)).await;
            self.leader().await == at
        })
        .await;
    }

    /// Waits until all running nodes have the same data, asserts that it has each acknowledged write
    /// exactly once, and returns it.
    pub(crate) async fn assert_stored(&self, acknowledged: &Acknowledged) -> Vec<KeyValue> {
        let stored = self.converged().await;
        assert_eq!(lost_or_duplicated(acknowledged, &stored), [""; 0]);
        stored
    }

    /// Waits until all running nodes are at the same revision, and returns their common hash.
    pub(crate) async fn same_hash(&self) -> u32 {
        let running = (0..self.nodes.len()).filter(|at| self.nodes[*at].is_running());
        let nodes: Vec<_> = running.map(|at| self.client(at).0).collect();
        let common = until("all nodes have the same hash", async || common_hash(&nodes).await);
        common.await.expect("equal hashes").1
    }

    /// Waits until all running nodes have the same data, and returns it. The data contains all
    /// writes that were acknowledged before the call.
    pub(crate) async fn converged(&self) -> Vec<KeyValue> {
        // Restarted nodes can agree on old data until they have applied their logs. After a
        // linearizable read, one of them is up to date.
        let at = self.nodes.iter().position(Node::is_running).expect("a node is running");
        until("a node is up to date", async || self.client(at).get("any").await.ok()).await;
        until("all nodes have the same data", async || {
            let mut dumps = Vec::new();
            let running = self.nodes.iter().enumerate().filter(|(_, node)| node.is_running());
            for (at, _) in running {
                dumps.push(self.client(at).dump_local().await.ok()?);
            }
            let first = dumps.pop()?;
            // Different data at the same revision would never converge.
            for other in &dumps {
                assert!(first.0 != other.0 || first.1 == other.1, "the replicas have diverged");
            }
            dumps.iter().all(|other| *other == first).then_some(first.1)
        })
        .await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for node in &self.nodes {
            let state = if node.is_running() { "running" } else { "stopped" };
            println!("--- {} ({state}), last log lines:", node.serve.name);
            println!("{}", node.last_lines(25));
        }
    }
}
