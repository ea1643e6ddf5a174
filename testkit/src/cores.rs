//! Several Raft cores, with each message, write and timer under the control of a test.
//!
//! ```
//! use kontiki_testkit::cores::Cores;
//!
//! let mut cores = Cores::new(3);
//! cores.elect(1);
//! cores.settle();
//! cores.propose(1, "x");
//! cores.deliver("append N1>N2");
//! assert!(cores.applied(1).is_empty());
//! cores.deliver("append-reply N2>N1");
//! assert_eq!(cores.applied(1), ["x"]);
//! ```
//!
//! | | Unless the test says otherwise | Control |
//! |---|---|---|
//! | messages | stay in flight | [`deliver`], [`drop`], [`duplicate`], [`settle`], [`hold`], [`cut`], [`narrow`] |
//! | writes | are durable at once | [`hold_writes`], [`sync`], [`crash`], [`restart`], [`restart_with_empty_state`] |
//! | timers | do not fire | [`time_out`], [`elect`], [`run_for`] |
//! | crashes | are not reported to the peers | [`peer_gone`] |
//!
//! [`Cores::setup`] starts from given terms and logs, and takes a seed. [`Cores::ballots`] lists the votes,
//! with the reason for each refusal. A test can also [change the members](Cores::add_voter),
//! [transfer the leadership](Cores::transfer_leadership), [take snapshots](Cores::snapshot), and give a node
//! [settings of its own](Cores::reconfigure).
//!
//! Each core starts with [`Raft::restore`], like a real one. The first configuration names the disks of the
//! founders, so the first election needs only a majority. This module exports the core's types that a
//! test needs, and [`kontiki_core`] has the rest.
//!
//! The invariants of Raft are checked after every event, and a violation panics: one leader per
//! term, matching logs, committed entries on a majority of the disks and in every later leader,
//! durable votes and acknowledgements, true outcomes of proposals, and linearizable reads.
//!
//! # Patterns
//!
//! A pattern selects messages in flight. Its words may come in any order, and each is optional. A
//! message must match one word of every sort that the pattern has.
//!
//! | Sort | Words |
//! |---|---|
//! | link | `N1>N2` is one direction, `N1-N2` both, and `N1` all links of the node; `*` is any node |
//! | kind | `pre-vote`, `vote`, `append`, `heartbeat`, `read`, `propose`, `admin`, each also with `-reply`; `commit`, `timeout-now` |
//! | term | `t3` |
//! | count | `2` selects only the two oldest matches |
//!
//! # Panics
//!
//! A step that cannot be taken panics: its node does not exist or has crashed, or no message matches
//! its pattern. The panic lists the nodes and the messages in flight, as `println!("{cores}")` does.
//!
//! [`deliver`]: Cores::deliver
//! [`drop`]: Cores::drop
//! [`duplicate`]: Cores::duplicate
//! [`settle`]: Cores::settle
//! [`hold`]: Cores::hold
//! [`cut`]: Cores::cut
//! [`narrow`]: Cores::narrow
//! [`hold_writes`]: Cores::hold_writes
//! [`sync`]: Cores::sync
//! [`crash`]: Cores::crash
//! [`restart`]: Cores::restart
//! [`restart_with_empty_state`]: Cores::restart_with_empty_state
//! [`peer_gone`]: Cores::peer_gone
//! [`time_out`]: Cores::time_out
//! [`elect`]: Cores::elect
//! [`run_for`]: Cores::run_for

mod messages;
mod operations;
mod pattern;
mod setup;
#[cfg(test)]
mod tests;
mod text;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
#[doc(no_inline)]
pub use kontiki_core::{
    Change, ChangeError, ChangeSet, Config, Effect, Entry, Envelope, Index, Instant, Lease,
    LogPosition, MemberState, Membership, Message, NewMember, NodeId, Outcome, Payload, Raft,
    Refusal, RequestId, Requests, RoleChange, RoleKind, Saved, Term, TransferError,
};

pub use crate::cluster::ballots::{Ballot, VoteRefusal};
pub use setup::{InvalidSetup, Setup};
pub use text::describe;

use crate::cluster::{CoreCluster, DiskMode, Member, node as id_of};

/// The number of campaigns after which [`Cores::elect`] gives up. A node may lose the first ones
/// because its term is behind.
const CAMPAIGNS_MAX: usize = 3;

/// A group of bare Raft cores in memory, numbered from 1. The same steps always give the same run.
/// A clone continues independently, so a test can try several futures.
///
/// See the [module](self) for patterns and panics.
#[derive(Clone, Debug)]
pub struct Cores {
    cluster: CoreCluster,
    proposed: BTreeSet<Bytes>,
}

/// Creation, time and requests.
impl Cores {
    /// Starts this many voters, with empty logs and the default settings.
    #[track_caller]
    pub fn new(nodes: u64) -> Self {
        Self::with_config(nodes, |_| {})
    }

    /// Starts this many voters, with the settings that `configure` leaves. Their `id` is ignored.
    ///
    /// # Panics
    /// Panics if `nodes` is zero, or the settings are invalid.
    #[track_caller]
    pub fn with_config(nodes: u64, configure: impl FnOnce(&mut Config)) -> Self {
        match Self::setup(nodes).configure(configure).start() {
            Ok(cores) => cores,
            Err(error) => panic!("{error}"),
        }
    }

    /// Prepares this many voters, to start them from given terms and logs, or with a seed.
    pub fn setup(nodes: u64) -> Setup {
        Setup::new(nodes)
    }

    /// Lets the timer of a node expire: a leader sends heartbeats, and any other node campaigns.
    ///
    /// The time advances for all nodes, but no other timer fires and no message arrives. So a leader
    /// that has not heard from a majority for an election timeout steps down instead.
    #[track_caller]
    pub fn time_out(&mut self, node: u64) {
        self.cluster.time_out(self.running(node));
        self.cluster.settle_disks();
    }

    /// Lets a node campaign until it leads, and delivers only the requests for votes and their
    /// replies. Its first appends stay in flight; [`settle`](Self::settle) delivers them.
    ///
    /// # Panics
    /// Panics if the node loses three campaigns.
    #[track_caller]
    pub fn elect(&mut self, node: u64) {
        for _ in 0..CAMPAIGNS_MAX {
            if self.leader() == Some(node) {
                return;
            }
            self.time_out(node);
            self.deliver_votes(node);
        }
        if self.leader() != Some(node) {
            self.fail(format!("N{node} has not won in {CAMPAIGNS_MAX} campaigns"));
        }
    }

    /// Lets the time pass. Timers fire when they are due, and a message takes one millisecond,
    /// unless its link is held or cut.
    pub fn run_for(&mut self, time: Duration) {
        self.cluster.run_for(time);
    }

    /// Proposes a command on a node. [`take_effects`](Self::take_effects) reports the outcome under
    /// the returned id.
    #[track_caller]
    pub fn propose(&mut self, node: u64, command: impl Into<Bytes>) -> RequestId {
        let id = self.running(node);
        let command = command.into();
        if !self.proposed.insert(command.clone()) {
            self.cluster.allow_repetitions(); // The checks recognise a proposal by its command.
        }
        let requests = self.cluster.propose(id, [command]).expect("the node runs");
        self.cluster.settle_disks();
        requests.first
    }

    /// Requests a linearizable read on a node. [`take_effects`](Self::take_effects) reports its
    /// index under the returned id.
    #[track_caller]
    pub fn read(&mut self, node: u64) -> RequestId {
        self.cluster.read(self.running(node)).expect("the node runs").first
    }

    /// Requests a read for which a [lease](Config::lease) suffices. A leader with a valid lease sends
    /// no message, and [`Effect::ReadReady`] has the end of the lease. Any other node treats the
    /// request like a [`read`](Self::read).
    #[track_caller]
    pub fn lease_read(&mut self, node: u64) -> RequestId {
        self.cluster.lease_read(self.running(node)).expect("the node runs").first
    }
}

/// Disks and crashes.
impl Cores {
    /// Keeps the future writes of a node pending, also after a restart.
    #[track_caller]
    pub fn hold_writes(&mut self, node: u64) {
        self.cluster.set_disk(self.id(node), DiskMode::Stalled);
    }

    /// Makes the oldest pending write of a node durable.
    ///
    /// # Panics
    /// Panics if no write is pending.
    #[track_caller]
    pub fn sync(&mut self, node: u64) {
        if !self.cluster.sync_one(self.running(node)) {
            self.fail(format!("N{node} has no pending write; call hold_writes before it writes"));
        }
        self.cluster.settle_disks();
    }

    /// Makes all pending writes of a node durable, and its future writes at once.
    #[track_caller]
    pub fn release_writes(&mut self, node: u64) {
        self.cluster.set_disk(self.id(node), DiskMode::Working);
        self.cluster.settle_disks();
    }

    /// Stops a node, and loses its pending writes. Messages that it has sent stay in flight.
    #[track_caller]
    pub fn crash(&mut self, node: u64) {
        self.cluster.crash(self.running(node), 0);
    }

    /// Starts a crashed node from its durable writes. Its state machine keeps what it has applied.
    #[track_caller]
    pub fn restart(&mut self, node: u64) {
        self.cluster.restart(self.crashed(node));
    }

    /// Starts a crashed node from its durable writes, with an empty state machine, like one that lives
    /// in memory. At its next event, the node begins to rebuild the state from its snapshot and its log.
    #[track_caller]
    pub fn restart_with_empty_state(&mut self, node: u64) {
        self.cluster.forget_applied(self.crashed(node), 0);
        self.restart(node);
    }

    /// Tells `node` that the process of `peer` has ended, as a transport does with
    /// [`Event::PeerGone`](kontiki_core::Event::PeerGone). The report may be false. If `peer` was its
    /// leader, the node does not wait for an election timeout before it campaigns, unless leases are on.
    ///
    /// [`settle`](Self::settle) first, because a heartbeat that is still in flight cancels the report. Tell every
    /// follower, because a follower that still trusts its leader refuses its vote.
    #[track_caller]
    pub fn peer_gone(&mut self, node: u64, peer: u64) {
        self.cluster.report_gone(self.running(node), self.id(peer));
        self.cluster.settle_disks();
    }
}

/// Inspection.
impl Cores {
    /// Returns the core of a running node, which knows its role, term, vote and commit index.
    #[track_caller]
    pub fn raft(&self, node: u64) -> &Raft {
        self.cluster.member(self.running(node)).raft().expect("the node runs")
    }

    /// Returns the running node that believes that it leads. Of several, it returns the newest.
    pub fn leader(&self) -> Option<u64> {
        self.cluster.leader().map(NodeId::get)
    }

    /// Returns the answers to all requests for votes and pre-votes so far, oldest first. A granted vote is
    /// listed before it is durable. A candidate's vote for itself is not listed.
    pub fn ballots(&self) -> &[Ballot] {
        self.cluster.ballots()
    }

    /// Returns the log of a node, with its pending writes. Each leader begins with an empty entry.
    #[track_caller]
    pub fn log(&self, node: u64) -> &[Entry] {
        self.member(node).store().live().log()
    }

    /// Returns the commands in the [log](Self::log) of a node, committed or not.
    #[track_caller]
    pub fn commands(&self, node: u64) -> Vec<Bytes> {
        commands(self.log(node))
    }

    /// Returns the commands that a node has applied.
    #[track_caller]
    pub fn applied(&self, node: u64) -> Vec<Bytes> {
        commands(self.member(node).machine())
    }

    /// Returns the state from which a node would restart.
    #[track_caller]
    pub fn durable(&self, node: u64) -> Saved {
        self.member(node).saved()
    }

    /// Returns the outcomes of requests and the changes of roles since the last call, each with its
    /// node. Effects that `Cores` performs itself, such as `Send` and `Persist`, are left out.
    pub fn take_effects(&mut self) -> Vec<(u64, Effect)> {
        self.cluster.take_news().into_iter().map(|(id, effect)| (id.get(), effect)).collect()
    }

    /// Returns the simulation below these cores, which can also delay their disks and state machines
    /// and change the rates of their clocks. Its type belongs to the tools that verify Kontiki
    /// itself, and is documented in the source code.
    pub fn cluster(&mut self) -> &mut CoreCluster {
        &mut self.cluster
    }
}

impl Cores {
    #[track_caller]
    fn id(&self, node: u64) -> NodeId {
        match self.cluster.ids().into_iter().find(|id| id.get() == node) {
            Some(id) => id,
            None => self.fail(format!("there is no node {node}")),
        }
    }

    #[track_caller]
    fn member(&self, node: u64) -> &Member {
        self.cluster.member(self.id(node))
    }

    #[track_caller]
    fn running(&self, node: u64) -> NodeId {
        if self.member(node).raft().is_none() {
            self.fail(format!("N{node} has crashed; restart it first"));
        }
        id_of(node)
    }

    #[track_caller]
    fn crashed(&self, node: u64) -> NodeId {
        if self.member(node).raft().is_some() {
            self.fail(format!("N{node} is running; crash it first"));
        }
        id_of(node)
    }

    #[track_caller]
    fn fail(&self, problem: impl Display) -> ! {
        panic!("{problem}\n{self}")
    }
}

fn commands(entries: &[Entry]) -> Vec<Bytes> {
    let command = |entry: &Entry| match &entry.payload {
        Payload::Command(bytes) => Some(bytes.clone()),
        Payload::Empty | Payload::Membership(_) => None,
    };
    entries.iter().filter_map(command).collect()
}
