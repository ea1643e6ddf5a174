//! The directories and addresses of a group on the real log and the real transport. In a
//! [simulated](super::simulate) test, each node has a machine of its own.

use std::path::{Path, PathBuf};

use kontiki::machine::Handle;
use kontiki::{Builder, Consistency, Node};
use kontiki_storage::Disk;
use kontiki_testkit::world::{Machine, World};
use tempfile::TempDir;

use super::{ELECTION, HEARTBEAT, LIMIT, List, WORLD, eventually, free_address};

pub struct Site {
    place: Place,
    pub addresses: Vec<String>,
}

enum Place {
    Real(TempDir),
    Simulated(World),
}

impl Site {
    /// Returns a site for the founders 1 to `count`.
    pub fn new(count: usize) -> Self {
        let real = || Place::Real(tempfile::tempdir().expect("a directory"));
        let place = WORLD.with_borrow(Clone::clone).map_or_else(real, Place::Simulated);
        let site = Self { place, addresses: Vec::new() };
        Self {
            addresses: (1..=count as u64).map(|number| site.new_address(number)).collect(),
            ..site
        }
    }

    /// Returns an address for a node that is no founder.
    pub fn new_address(&self, number: u64) -> String {
        self.machine(number).map_or_else(free_address, |machine| machine.address())
    }

    pub fn path(&self, name: impl ToString) -> PathBuf {
        match &self.place {
            Place::Real(dir) => dir.path().join(name.to_string()),
            Place::Simulated(_) => PathBuf::from("/").join(name.to_string()),
        }
    }

    /// Returns the simulated machine of a node, which its replacements share.
    pub fn machine(&self, number: u64) -> Option<Machine> {
        let Place::Simulated(world) = &self.place else { return None };
        Some(world.machine(number & u64::from(u32::MAX)))
    }

    /// Copies a file from one simulated machine to those of all founders.
    pub fn share(&self, from: u64, file: &Path) {
        let disk = |number| self.machine(number).expect("simulated").disk();
        let (_, bytes) = disk(from).files().into_iter().find(|it| it.0 == file).expect("written");
        (1..=self.addresses.len() as u64).for_each(|number| disk(number).put_file(file, &bytes));
    }

    /// Returns whether a node has created its directory.
    pub fn has_directory(&self, number: u64) -> bool {
        match self.machine(number) {
            Some(machine) => machine.disk().list(&self.path(number)).is_ok(),
            None => self.path(number).exists(),
        }
    }

    /// Returns the settings of a node that neither founds nor joins a group yet.
    pub fn node(&self, number: u64) -> Builder {
        let builder =
            self.machine(number).map_or_else(|| Node::builder(number), |it| it.builder(number));
        let timing = builder.heartbeat_interval(HEARTBEAT).election_timeout(ELECTION);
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

    /// Starts all founders, adds this text, and waits until each has stored the disks of all.
    pub async fn establish(
        &self,
        text: &'static str,
        with: impl Fn(Builder) -> Builder,
    ) -> Vec<Running> {
        let nodes = self.found(with).await;
        nodes[0].add(text).await;
        for running in &nodes {
            running.settle(nodes.len()).await;
        }
        nodes
    }

    /// Deletes the directory of a node. Backups beside it stay.
    pub fn lose_disk(&self, number: u64) {
        let dir = self.path(number);
        let Some(machine) = self.machine(number) else {
            return std::fs::remove_dir_all(dir).expect("removed");
        };
        let files = machine.disk().files();
        machine.lose_disk();
        for (path, bytes) in files.iter().filter(|(path, _)| !path.starts_with(&dir)) {
            machine.disk().put_file(path, bytes);
        }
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
