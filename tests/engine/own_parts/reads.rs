//! Reads of entries for a peer, on each kind of log. They may fail because the log was truncated meanwhile.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use kontiki::host::{Group, HostLimits};
use kontiki::internal::bytes_handle;
use kontiki::machine::{Entry, Handle};
use kontiki::sessions::Answer;
use kontiki::storage::{Knowledge, LogReader, LogStore, RecoverableLog, Saved, Write};
use kontiki::{Builder, GroupId, Index, StopReason};
use tokio::time::{sleep, timeout};

use super::MemoryLog;
use crate::kit::journals::{Journal, note};
use crate::kit::site::Site;
use crate::kit::{ELECTION, HEARTBEAT, LIMIT, eventually, propose_many, simulate, world};

/// The time for which each job waits for a slow disk.
const DISK_DELAY: Duration = Duration::from_secs(10);

/// A log with a thread of its own, which fails to read an entry that it does not have.
#[derive(Clone, Default)]
struct StrictLog(MemoryLog);

impl LogStore for StrictLog {
    type Error = io::Error;
    type Reader = Self;

    fn persist(&mut self, writes: &[Write]) -> io::Result<()> {
        self.0.persist(writes).map_err(io::Error::other)
    }

    fn remember(&mut self, knowledge: &Knowledge) -> io::Result<()> {
        self.0.remember(knowledge).map_err(io::Error::other)
    }

    fn knowledge(&self) -> Knowledge {
        self.0.knowledge()
    }

    fn reader(&self) -> Self {
        self.clone()
    }
}

impl LogReader for StrictLog {
    type Error = io::Error;

    fn read(&self, first: Index, last: Index, max: usize, into: &mut Vec<Entry>) -> io::Result<()> {
        let Ok(()) = self.0.read(first, last, max, into);
        if into.is_empty() { Err(io::Error::other("no such row")) } else { Ok(()) }
    }
}

impl RecoverableLog for StrictLog {
    fn recover(&mut self) -> io::Result<Option<(Vec<u8>, Saved)>> {
        self.0.recover().map_err(io::Error::other)
    }

    fn create(&mut self, label: &[u8], saved: &Saved) -> io::Result<()> {
        self.0.create(label, saved).map_err(io::Error::other)
    }
}

/// Starts five nodes that keep no durable entries in memory, and returns them with the leader first.
async fn start_nodes(with: impl Fn(Builder) -> Builder) -> Vec<Handle<Answer>> {
    let site = Site::new(5);
    let mut nodes = Vec::new();
    for number in 1..=5 {
        let builder = with(site.founder(number).recent_bytes_max(1));
        nodes.push(builder.start(Journal::default()).await.expect("starts"));
    }
    nodes[0].execute(note("a")).await.expect("executed");
    leader_first(nodes.iter().map(bytes_handle).collect()).await
}

async fn leader_first(mut nodes: Vec<Handle<Answer>>) -> Vec<Handle<Answer>> {
    sleep(2 * ELECTION).await;
    nodes.sort_by_key(|node| node.fencing_token().is_none());
    nodes
}

fn machine_of(node: &Handle<Answer>) -> u64 {
    node.status().id.host().get()
}

/// Appends entries to the log of a leader that cannot commit them.
async fn append(leader: &Handle<Answer>, count: usize) {
    for _ in 0..count {
        timeout(HEARTBEAT / 5, leader.propose(Bytes::from_static(b"lost")))
            .await
            .expect_err("waits");
    }
}

/// Lets the first node read an entry for the second, while the other three replace that entry.
async fn truncate_during_read(nodes: &[Handle<Answer>]) {
    let [leader, peer, majority @ ..] = nodes else { panic!("there are five nodes") };
    let world = world();
    let network = world.network();
    let partition = || {
        for other in majority {
            network.cut(machine_of(leader), machine_of(other));
            network.cut(machine_of(peer), machine_of(other));
        }
    };
    partition();
    append(leader, 8).await;
    // The peer misses two entries, which the leader then has only on its disk.
    network.cut(machine_of(leader), machine_of(peer));
    append(leader, 2).await;
    // This write waits for the disk before the read does, and takes the truncation along.
    world.machine(machine_of(leader)).delay_disk(DISK_DELAY);
    append(leader, 1).await;
    nodes[1..].iter().for_each(|other| network.reset(machine_of(leader), machine_of(other)));
    network.heal();
    partition();
    append(leader, 1).await;
    let leads = |node: &Handle<Answer>| node.fencing_token().is_some();
    eventually("the majority has a leader", || majority.iter().any(leads)).await;
    let before = leader.status().last;
    network.heal();
    eventually("the log is truncated", || leader.status().last < before).await;
    sleep(2 * DISK_DELAY).await;
    assert_eq!(leader.status().stopped, None);
}

#[test]
fn a_read_of_truncated_entries_does_not_stop_a_node() {
    simulate(async { truncate_during_read(&start_nodes(|builder| builder).await).await });
}

#[test]
fn a_read_of_truncated_entries_does_not_stop_a_node_on_its_own_log() {
    simulate(async {
        let nodes = start_nodes(|builder| builder.log(|| Ok(StrictLog::default()))).await;
        truncate_during_read(&nodes).await;
    });
}

#[test]
fn a_read_of_truncated_entries_does_not_stop_a_replica_of_a_host() {
    const GROUP: GroupId = GroupId(7);
    simulate(async {
        let site = Site::new(5);
        let mut limits = HostLimits::default();
        limits.cached_bytes = 1;
        let mut hosts = Vec::new();
        for number in 1..=5 {
            let builder = site.founder(number).recent_bytes_max(1).host_limits(limits);
            let host = builder.start_host((), |group: Group| group.start(Journal::default()));
            hosts.push(host.await.expect("starts"));
        }
        hosts[0].root().execute(()).await.expect("executed");
        hosts[0].create(GROUP, 1..=5, "journal").await.expect("created");
        sleep(2 * ELECTION).await;
        let mut replicas = Vec::new();
        for host in &hosts {
            let replica = host.open::<Journal>(GROUP).await.expect("opens");
            replica.execute(note("a")).await.expect("executed");
            replicas.push(bytes_handle(&replica));
        }
        truncate_during_read(&leader_first(replicas).await).await;
    });
}

#[test]
fn a_failed_read_of_entries_that_the_log_still_has_stops_the_leader() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", |builder| builder.recent_bytes_max(1)).await;
        nodes.sort_by_key(|running| running.node.fencing_token().is_none());
        let machine = |at: usize| world().machine(nodes[at].node.status().id.get());
        machine(1).freeze();
        world().network().reset(machine(0).id(), machine(1).id());
        propose_many(&nodes[0].node, 3).await;
        let broken = machine(0).disk();
        for (path, bytes) in
            broken.files().iter().filter(|it| it.0.extension() == Some("wal".as_ref()))
        {
            (0..bytes.len() as u64)
                .step_by(512)
                .for_each(|at| broken.corrupt(path, at, |byte| !byte));
        }
        machine(1).heal();
        let reason = timeout(LIMIT, nodes[0].node.stopped()).await.expect("it stops");
        assert!(matches!(reason, StopReason::Storage(_)), "{reason}");
    });
}
