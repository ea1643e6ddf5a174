//! The directories and addresses of a group on the real log and the real transport.

use std::path::PathBuf;

use kontiki::machine::Handle;
use kontiki::{Builder, Consistency, Node};
use tempfile::TempDir;

use super::{ELECTION, HEARTBEAT, LIMIT, List, eventually, free_address};

pub struct Site {
    dir: TempDir,
    pub addresses: Vec<String>,
}

impl Site {
    /// Returns a site for the founders 1 to `count`.
    pub fn new(count: usize) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self { dir, addresses: (0..count).map(|_| free_address()).collect() }
    }

    pub fn path(&self, name: impl ToString) -> PathBuf {
        self.dir.path().join(name.to_string())
    }

    /// Returns the settings of a node that neither founds nor joins a group yet.
    pub fn node(&self, number: u64) -> Builder {
        let timing = Node::builder(number).heartbeat_interval(HEARTBEAT).election_timeout(ELECTION);
        timing.call_timeout(LIMIT).data_dir(self.path(number))
    }

    pub fn founder(&self, number: u64) -> Builder {
        self.node(number).members((1..).zip(&self.addresses))
    }

    /// Starts all founders, with the settings that `with` adds.
    pub async fn found(&self, with: impl Fn(Builder) -> Builder) -> Vec<Running> {
        let mut nodes = Vec::new();
        for number in 1..=self.addresses.len() as u64 {
            nodes.push(Running::start(with(self.founder(number))).await);
        }
        nodes
    }

    pub fn lose_disk(&self, number: u64) {
        std::fs::remove_dir_all(self.path(number)).expect("removed");
    }
}

/// A node and its state.
pub struct Running {
    pub node: Handle<usize>,
    pub list: List,
}

impl Running {
    pub async fn start(builder: Builder) -> Self {
        Self::start_with(builder, List::default()).await
    }

    pub async fn start_with(builder: Builder, list: List) -> Self {
        Self { node: builder.start_machine(list.clone()).await.expect("starts"), list }
    }

    pub async fn add(&self, text: &'static str) {
        self.node.propose(super::command(text)).await.expect("committed");
    }

    pub async fn read(&self) -> Vec<bytes::Bytes> {
        self.node.read(Consistency::Linearizable).await.expect("a leader");
        self.list.contents()
    }

    pub fn term(&self) -> u64 {
        self.node.leadership().current().term.0
    }

    /// Waits until the committed members are `count` voters whose disks are recorded.
    pub async fn settle(&self, count: usize) {
        eventually("the members are settled", || {
            let status = self.node.status();
            let group = &status.members.membership;
            status.members.index <= status.applied
                && (group.members().len(), group.voters().len()) == (count, count)
                && !group.is_joint()
                && group.members().iter().all(|member| member.incarnation.is_some())
        })
        .await;
    }
}

pub async fn stop(nodes: Vec<Running>) {
    for running in nodes {
        running.node.shutdown().await;
    }
}
