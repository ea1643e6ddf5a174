//! Real nodes in memory, for tests of code that uses [`Node`] or [`Handle`].
//!
//! The nodes run the engine and the log that ship. Only the disks and the network are simulated, so
//! a test needs no ports and no files.
//!
//! Under `#[tokio::test(start_paused = true)]`, the nodes use tokio's virtual time. It advances only
//! while all nodes are idle, so elections and timers take almost no real time, and a busy machine
//! causes no timeouts. With a [seed](NodesBuilder::seed), a run also repeats exactly.

mod builder;
mod network;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Index;
use std::sync::Arc;
use std::time::SystemTime;

use kontiki::machine::Handle;
use kontiki::membership::{Change, ChangeMembershipError, Membership, NewMember};
use kontiki::{App, Node, NodeId, StartError, StopReason};
use kontiki_platform::Platform;
use tokio::time::{sleep, timeout};

use crate::disk::SimDisk;
use crate::seeded::Seeded;
pub use builder::NodesBuilder;
use builder::{Launch, Startup};
use network::Network;
use sealed::{Id, Running};

/// The number of election timeouts after which [`Nodes::leader`] gives up.
const ELECTIONS_MAX: u32 = 60;
/// The number of searches for the leader in one election timeout.
const SEARCHES_PER_ELECTION: u32 = 100;

/// A group of nodes in memory. `N` is a [`Node`] or a [`Handle`].
///
/// `nodes[id]` is the node with this id. The founders have the ids 1, 2, 3 and so on. Methods take
/// an id as a `u64` or as a [`NodeId`], and panic if no such node was started. Dropping the group
/// stops all nodes of which the test has no clone.
pub struct Nodes<N> {
    nodes: BTreeMap<NodeId, N>,
    disks: BTreeMap<NodeId, SimDisk>,
    network: Arc<Network>,
    settings: NodesBuilder,
    launch: Launch<N>,
    platform: Platform,
    seeded: Option<Arc<Seeded>>,
}

impl Nodes<()> {
    /// Returns the default settings of a group of `count` voters.
    ///
    /// # Panics
    /// Panics if `count` is zero.
    #[track_caller]
    pub fn builder(count: u64) -> NodesBuilder {
        NodesBuilder::new(count)
    }
}

impl<A: App> Nodes<Node<A>> {
    /// Starts `count` voters with the default settings. `app` returns the first state.
    ///
    /// # Panics
    /// Panics if `count` is zero, and outside of a tokio runtime.
    #[track_caller]
    pub fn start(count: u64, app: impl Fn() -> A + Send + Sync + 'static) -> Self {
        NodesBuilder::new(count).start(app)
    }

    /// Restarts one node after the other as the release `B`. A stopped node is missing from the
    /// result until it is [restarted](Self::restart).
    ///
    /// # Errors
    /// Returns the error of the first node that does not start.
    pub async fn upgrade<B: App>(
        self,
        app: impl Fn() -> B + Send + Sync + 'static,
    ) -> Result<Nodes<Node<B>>, StartError> {
        let Self { nodes, disks, network, settings, platform, .. } = self;
        let launch = builder::launch_app(app);
        let mut next = Nodes {
            seeded: self.seeded.clone(),
            nodes: BTreeMap::new(),
            disks,
            network,
            settings,
            launch,
            platform,
        };
        for (id, node) in nodes {
            if next.network.is_running(id) {
                node.shutdown().await;
                next.start_node(id, &Membership::unknown())?;
            }
        }
        Ok(next)
    }
}

impl<N: Running> Nodes<N> {
    /// Returns all nodes in the order of their ids, including stopped ones.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &N> + Clone {
        self.nodes.values()
    }

    /// Waits until a running node leads and reaches a majority of the voters. Returns its id.
    ///
    /// # Panics
    /// Panics if there is no such node within 60 election timeouts.
    pub async fn leader(&self) -> NodeId {
        let election = self.settings.election_timeout();
        let search = async {
            loop {
                match self.nodes.keys().find(|id| self.leads(**id)) {
                    Some(leader) => return *leader,
                    None => sleep(election / SEARCHES_PER_ELECTION).await,
                }
            }
        };
        let limit = election.saturating_mul(ELECTIONS_MAX);
        timeout(limit, search).await.unwrap_or_else(|_| {
            panic!(
                "no leader within {limit:?}; heal links or restart nodes for a majority: {self:?}"
            )
        })
    }

    /// Sets the wall clocks of all nodes, which begin at the start of 2030. The group follows within about a second.
    ///
    /// # Panics
    /// The group has no [seed](NodesBuilder::seed), so its nodes read the clock of the real machine.
    #[track_caller]
    pub fn set_time_of_day(&self, time: SystemTime) {
        self.seeded
            .as_ref()
            .expect("give the group a seed to set its time of day")
            .set_time_of_day(time);
    }

    /// Cuts the link between two nodes, in both directions.
    #[track_caller]
    pub fn cut(&self, one: impl Id, other: impl Id) {
        let one = self.known(one);
        let other = self.known(other);
        assert!(one != other, "node {one} has no link to itself; name two nodes, or call isolate");
        self.network.cut(one, other);
    }

    /// Cuts all links of a node, including those to nodes that start later.
    #[track_caller]
    pub fn isolate(&self, id: impl Id) {
        self.network.isolate(self.known(id));
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.network.heal();
    }

    /// Shuts a node down. A leader transfers its leadership first.
    pub async fn stop(&self, id: impl Id) -> StopReason {
        self[id].stop().await
    }

    /// Cuts the power of a node. It sends nothing more, and its disk may lose unsynced writes.
    pub async fn crash(&mut self, id: impl Id) {
        let id = self.known(id);
        self.network.crash(id);
        let disk = &self.disks[&id];
        self.disks.insert(id, disk.power_cut(disk.operations() as u64));
        self[id].handle().stopped().await;
    }

    /// Starts a node again from its disk. A running node is [stopped](Self::stop) first. Earlier
    /// clones of the node stay stopped.
    ///
    /// # Errors
    /// Returns the reason why the node does not start.
    pub async fn restart(&mut self, id: impl Id) -> Result<(), StartError> {
        let id = self.known(id);
        if let Some(node) = self.nodes.get(&id) {
            node.stop().await;
        }
        self.start_node(id, &Membership::unknown())
    }

    /// Starts a node with an empty disk. It takes part once [`Handle::change_membership`] has added
    /// it, with any address.
    ///
    /// # Panics
    /// Panics if the id is zero or in use, or if the node does not start.
    #[track_caller]
    pub fn join(&mut self, id: impl Id) -> NodeId {
        self.create(id.number(), &Membership::unknown())
    }

    /// Calls [`join`](Self::join), and adds the node to the group. It is a learner until it has
    /// caught up, and then becomes a voter.
    ///
    /// # Errors
    /// Returns the error of the membership change.
    pub async fn add_voter(&mut self, id: impl Id) -> Result<(), ChangeMembershipError> {
        let add = Change::AddVoter(NewMember { id: self.join(id), address: String::new() });
        self[self.leader().await].handle().change_membership(add.into()).await.map(drop)
    }

    /// Returns the disk of a node, to inject faults. The files are in `/raft`.
    #[track_caller]
    pub fn disk(&self, id: impl Id) -> &SimDisk {
        &self.disks[&self.known(id)]
    }

    #[track_caller]
    fn known(&self, id: impl Id) -> NodeId {
        let number = id.number();
        let Some(id) = NodeId::new(number).filter(|id| self.disks.contains_key(id)) else {
            let ids: Vec<_> = self.disks.keys().map(|id| id.get()).collect();
            panic!("there is no node {number}; use one of {ids:?}");
        };
        id
    }

    fn leads(&self, id: NodeId) -> bool {
        let status = self[id].handle().status();
        let reaches = |peer| self.network.connects(id, peer);
        let is_newer =
            |node: &N| node.handle().leadership().current().term > status.leadership.term;
        status.leadership.is_leader()
            && status.members.membership.has_quorum(reaches)
            && !self.nodes.iter().any(|(peer, node)| reaches(*peer) && is_newer(node))
    }

    #[track_caller]
    fn create(&mut self, number: u64, founders: &Membership) -> NodeId {
        let id = NodeId::new(number).expect("0 is not a valid node id; use another number");
        let is_new = self.disks.insert(id, SimDisk::new()).is_none();
        assert!(is_new, "node {number} exists already; use another id, or call restart");
        if let Err(error) = self.start_node(id, founders) {
            panic!("cannot start node {number}: {error}");
        }
        id
    }

    /// Starts a node on its disk. An empty disk gets a log with `founders`.
    fn start_node(&mut self, id: NodeId, founders: &Membership) -> Result<(), StartError> {
        let config = self.settings.config(id);
        let startup = Startup::open(config, &self.disks[&id], founders, &self.network)?;
        self.nodes.insert(id, self.platform.enter(|| (self.launch)(startup))?);
        Ok(())
    }
}

impl<N: Running, I: Id> Index<I> for Nodes<N> {
    type Output = N;

    #[track_caller]
    fn index(&self, id: I) -> &N {
        let id = self.known(id);
        self.nodes.get(&id).expect("this node was stopped during the upgrade; restart it")
    }
}

impl<N: Running> fmt::Debug for Nodes<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = |id: NodeId| {
            let status = self[id].handle().status();
            let reached = self.disks.keys().filter(|peer| self.network.connects(id, **peer));
            let reached: Vec<_> = reached.filter(|peer| **peer != id).map(|it| it.get()).collect();
            match self.network.is_running(id) {
                true => format!("{:?}, reaches {reached:?}", status.leadership.role),
                false => "stopped".to_owned(),
            }
        };
        f.debug_map().entries(self.nodes.keys().map(|id| (id.get(), state(*id)))).finish()
    }
}

mod sealed {
    use super::{App, Handle, Node, NodeId, StopReason};

    /// A `u64` or a [`NodeId`].
    pub trait Id: Copy {
        fn number(self) -> u64;
    }

    impl Id for u64 {
        fn number(self) -> u64 {
            self
        }
    }

    impl Id for NodeId {
        fn number(self) -> u64 {
            self.get()
        }
    }

    /// A [`Node`] or a [`Handle`].
    pub trait Running {
        type Response: Send + 'static;
        type Commands;

        fn handle(&self) -> &Handle<Self::Response, Self::Commands>;

        fn stop(&self) -> impl Future<Output = StopReason> + Send;
    }

    impl<A: App> Running for Node<A> {
        type Response = kontiki::sessions::Answer;
        type Commands = kontiki::machine::OfApp;

        fn handle(&self) -> &Handle<Self::Response, Self::Commands> {
            self
        }

        fn stop(&self) -> impl Future<Output = StopReason> + Send {
            self.shutdown()
        }
    }

    impl<R: Send + 'static> Running for Handle<R> {
        type Response = R;
        type Commands = bytes::Bytes;

        fn handle(&self) -> &Self {
            self
        }

        fn stop(&self) -> impl Future<Output = StopReason> + Send {
            self.shutdown()
        }
    }
}
