//! Groups of real nodes with logs in memory and a network of channels, so that tests can make disks
//! and links fail. Timers use real time.

pub mod journals;
mod list;
mod log;
mod network;
pub mod site;
mod snapshots;

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kontiki::machine::{Config, Handle, Parts, StateMachine, start};
use kontiki::membership::Membership;
use kontiki::{Index, NodeId};

pub use list::List;
pub use log::MemoryLog;
pub use network::Network;
pub use snapshots::MemorySnapshots;

/// Heartbeat interval and election timeout. They are long enough for a busy machine.
pub const HEARTBEAT: Duration = Duration::from_millis(50);
pub const ELECTION: Duration = Duration::from_millis(600);

/// Time limit for anything that must happen.
pub const LIMIT: Duration = Duration::from_secs(20);

pub fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

/// Returns an address that stays free until it is used. Each process has its own loopback address,
/// and uses each port once.
pub fn free_address() -> String {
    static TAKEN: AtomicU16 = AtomicU16::new(7000);
    let [.., high, low] = std::process::id().to_be_bytes();
    let host = if cfg!(target_os = "linux") {
        format!("127.77.{high}.{low}")
    } else {
        "127.0.0.1".to_owned() // Other systems have a single loopback address.
    };
    format!("{host}:{}", TAKEN.fetch_add(1, Ordering::Relaxed))
}

pub fn command(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

/// Waits until `holds` returns `true`.
pub async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    assert!(tokio::time::timeout(LIMIT, wait).await.is_ok(), "timed out: {what}");
}

pub struct Group {
    pub nodes: Vec<Handle<usize>>,
    pub lists: Vec<List>,
    pub logs: Vec<MemoryLog>,
    pub snapshots: Vec<MemorySnapshots>,
    pub network: Arc<Network>,
    tune: Box<dyn Fn(&mut Config) + Send + Sync>,
}

impl Group {
    pub fn new(size: u64) -> Self {
        Self::with(size, |_| {})
    }

    pub fn with(size: u64, tune: impl Fn(&mut Config) + Send + Sync + 'static) -> Self {
        let mut group = Self {
            nodes: vec![],
            lists: vec![],
            logs: vec![],
            snapshots: vec![],
            network: Arc::default(),
            tune: Box::new(tune),
        };
        for _ in 1..=size {
            let membership = Membership::new((1..=size).map(id)).expect("not empty");
            group.add(membership);
        }
        if size > 1 {
            group.network.appoint(id(1), id(2));
        }
        group
    }

    /// Adds a node that does not know the membership yet.
    pub fn join(&mut self) -> NodeId {
        self.add(Membership::unknown())
    }

    fn add(&mut self, membership: Membership) -> NodeId {
        let new = id(self.nodes.len() as u64 + 1);
        self.lists.push(List::default());
        self.logs.push(MemoryLog::founded(membership));
        self.snapshots.push(MemorySnapshots::default());
        let node = self.start(new).expect("starts");
        self.nodes.push(node);
        new
    }

    /// Starts a node from its log and its state machine.
    fn start(&self, number: NodeId) -> Result<Handle<usize>, kontiki::StartError> {
        let at = number.get() as usize - 1;
        let mut config = Config::new(kontiki_core::Config::new(number));
        (config.raft.heartbeat_interval, config.raft.election_timeout) = (HEARTBEAT, ELECTION);
        (self.tune)(&mut config);
        let (link, inbox) = self.network.connect(number, self.snapshots[at].clone());
        let machine = self.lists[at].clone();
        let saved = self.logs[at].saved(machine.applied());
        let parts = Parts {
            store: self.logs[at].clone(),
            snapshots: Arc::new(self.snapshots[at].clone()),
            transport: Arc::new(link),
            inbox,
            machine,
        };
        start(config, saved, parts)
    }

    /// Restarts a node with another state machine.
    pub async fn restart(&mut self, number: NodeId, list: List) -> Result<(), kontiki::StartError> {
        let at = number.get() as usize - 1;
        self.nodes[at].shutdown().await;
        self.lists[at] = list;
        self.nodes[at] = self.start(number)?;
        Ok(())
    }

    pub fn node(&self, id: NodeId) -> &Handle<usize> {
        &self.nodes[id.get() as usize - 1]
    }

    pub fn list(&self, id: NodeId) -> &List {
        &self.lists[id.get() as usize - 1]
    }

    /// Returns all nodes except the leader.
    pub async fn followers(&self) -> Vec<NodeId> {
        let leader = self.leader().await.status().id;
        let ids = self.nodes.iter().map(|node| node.status().id);
        ids.filter(|id| *id != leader).collect()
    }

    /// Waits for a leader, and returns it.
    pub async fn leader(&self) -> &Handle<usize> {
        self.leader_but(None).await
    }

    /// Waits for a leader other than `other`.
    pub async fn leader_but(&self, other: Option<NodeId>) -> &Handle<usize> {
        let seek = async {
            loop {
                let leads = |node: &&Handle<usize>| {
                    let status = node.status();
                    status.leadership.is_leader() && Some(status.id) != other
                };
                if let Some(leader) = self.nodes.iter().find(leads) {
                    return leader;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::time::timeout(LIMIT, seek).await.expect("a leader in time")
    }

    /// Waits until all nodes have applied the same `length` commands.
    pub async fn all_apply(&self, length: usize) {
        let wait = async {
            while self.lists.iter().any(|list| list.contents().len() < length) {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        if tokio::time::timeout(LIMIT, wait).await.is_err() {
            panic!("timed out waiting for {length} applied commands: {:#?}", self.nodes);
        }
        for list in &self.lists {
            assert_eq!(list.contents(), self.lists[0].contents(), "the states differ");
            assert_eq!(list.contents().len(), length, "a command was repeated");
        }
    }

    /// Proposes `count` commands to `node`, one after the other. Returns the last index.
    pub async fn propose_many(&self, node: &Handle<usize>, count: usize) -> Index {
        let mut last = Index::ZERO;
        for _ in 0..count {
            last = node.propose(command("x")).await.expect("committed").index;
        }
        last
    }
}
