//! The states, the settings and the checks that the tests share.

pub mod journals;
mod list;
pub mod site;

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use bytes::Bytes;
use kontiki::machine::{Config, Handle};
use kontiki::{Index, NodeId};
use kontiki_testkit::disk::{Fault, Operation};
use kontiki_testkit::nodes::Nodes;
use kontiki_testkit::world::World;

pub use list::List;

/// Heartbeat interval and election timeout. They are long enough for a busy machine.
pub const HEARTBEAT: Duration = Duration::from_millis(50);
pub const ELECTION: Duration = Duration::from_millis(600);

/// Time limit for anything that must happen.
pub const LIMIT: Duration = Duration::from_secs(20);

thread_local! {
/// The world of the test on this thread, unless it runs on the real machine.
static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
}

/// Runs a test whose [sites](site::Site) are simulated machines, in virtual time.
#[track_caller]
pub fn simulate(test: impl Future<Output = ()>) {
    let run = World::try_run(0, async |world| {
        WORLD.set(Some(world));
        test.await;
    });
    WORLD.set(None);
    run.expect("the test passes");
}

/// Returns the world of a [simulated](simulate) test.
pub fn world() -> World {
    WORLD.with_borrow(Clone::clone).expect("the test is simulated")
}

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

/// Proposes `count` commands to `node`, one after the other. Returns the last index.
pub async fn propose_many(node: &Handle<usize>, count: usize) -> Index {
    let mut last = Index::ZERO;
    for _ in 0..count {
        last = node.propose(command("x")).await.expect("committed").index;
    }
    last
}

/// Nodes in memory, and their lists. A list survives its node.
pub struct Group {
    nodes: Nodes<Handle<usize>>,
    lists: [List; 4],
}

impl Group {
    pub fn new(size: u64) -> Self {
        Self::with(size, |_| {})
    }

    pub fn with(size: u64, tune: impl Fn(&mut Config) + Send + Sync + 'static) -> Self {
        let lists: [List; 4] = Default::default();
        let shared = lists.clone();
        let builder = Nodes::builder(size).configure(|config| {
            config.raft.heartbeat_interval = HEARTBEAT;
            config.raft.election_timeout = ELECTION;
        });
        let open = move |id: NodeId| shared[id.get() as usize - 1].clone();
        Self { nodes: builder.configure(tune).start_machine(open), lists }
    }

    pub fn list(&self, id: NodeId) -> &List {
        &self.lists[id.get() as usize - 1]
    }

    pub async fn leader(&self) -> &Handle<usize> {
        &self[self.nodes.leader().await]
    }

    /// Waits for a leader other than `old`.
    pub async fn successor(&self, old: NodeId) -> &Handle<usize> {
        let leads =
            |node: &Handle<usize>| node.fencing_token().is_some() && node.status().id != old;
        eventually("another leader", || self.iter().any(leads)).await;
        self.leader().await
    }

    pub async fn followers(&self) -> Vec<NodeId> {
        let leader = self.nodes.leader().await;
        self.iter().map(|node| node.status().id).filter(|id| *id != leader).collect()
    }

    /// Waits until all nodes have applied the same `length` commands.
    pub async fn all_apply(&self, length: usize) {
        for (_, list) in self.iter().zip(&self.lists) {
            eventually("all commands are applied", || list.contents().len() >= length).await;
            assert_eq!(list.contents(), self.lists[0].contents(), "the states differ");
            assert_eq!(list.contents().len(), length, "a command was repeated");
        }
    }

    /// Makes the next write of a node fail.
    pub fn break_disk(&self, id: NodeId) {
        self.disk(id).inject(Operation::Write, 1, Fault::Error(Fault::IO));
    }

    /// Blocks the next sync of a node until the result is dropped.
    pub fn stall_disk(&self, id: NodeId) -> mpsc::Sender<()> {
        let (release, released) = mpsc::channel();
        let released = Mutex::new(released);
        let stall = move || _ = released.lock().expect("not poisoned").recv();
        self.disk(id).inject(Operation::Sync, 1, Fault::Stall(Arc::new(stall)));
        release
    }
}

impl Deref for Group {
    type Target = Nodes<Handle<usize>>;
    fn deref(&self) -> &Self::Target {
        &self.nodes
    }
}

impl DerefMut for Group {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.nodes
    }
}
