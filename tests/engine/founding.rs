//! A new group needs every founder, and no start with unchanged settings makes a second group.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use kontiki::machine::{self, Config, Parts};
use kontiki::membership::{Change, Membership, NewMember};
use kontiki::transport::{Endpoint, Peers, Transport};
use kontiki::{App, Builder, Consistency, Context, ExecuteError, NotExecuted, StopReason};
use kontiki::{JoinAs, StartErrorKind as Kind};
use kontiki_core::{Envelope, Incarnation, Index, NodeId};
use kontiki_storage::{Identity, Options, Wal};
use kontiki_testkit::disk::SimDisk;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::kit::site::{Running, Site, stop};
use crate::kit::{ELECTION, LIMIT, List, command, id, simulate};

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl App for Sum {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: &Context, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

async fn failure(builder: Builder) -> Kind {
    builder.start_machine(List::default()).await.expect_err("it must not start").kind()
}

/// Returns the settings of a node that founds a group of its own.
fn alone(site: &Site, number: u64) -> Builder {
    site.node(number)
        .address(&site.addresses[number as usize - 1])
        .auto_join(JoinAs::Voter)
        .rejoin()
}

/// Lets node 1 found a group alone, which then grows to three.
async fn grow(site: &Site) -> Vec<Running> {
    let mut nodes = vec![Running::start(alone(site, 1)).await];
    nodes[0].add("old").await;
    for number in 2..=3 {
        nodes.push(Running::start(alone(site, number).join([&site.addresses[0]])).await);
    }
    for node in &nodes {
        node.settle(3).await;
    }
    nodes
}

#[test]
fn a_new_group_waits_for_every_founder_and_names_the_missing_one() {
    simulate(async {
        let site = Site::new(3);
        let start = |number| site.founder(number).call_timeout(ELECTION * 7).start(Sum::default());
        let one = start(1).await.expect("starts");
        let two = start(2).await.expect("starts");
        let error = one.execute(1).await.expect_err("a founder is missing");
        assert_eq!(error, ExecuteError::NotExecuted(NotExecuted::AwaitsFounders(vec![id(3)])));
        assert!(error.to_string().contains("waits for node 3;"), "{error}");
        assert_eq!(two.status().awaited_founders, [id(3)]);

        let three = start(3).await.expect("starts");
        assert_eq!(one.execute(2).await, Ok(2));
        assert_eq!(two.read(|sum| sum.0).await, Ok(2));
        assert_eq!(two.status().awaited_founders, []);

        // From now on, a majority is enough.
        for node in [one, two, three] {
            node.shutdown().await;
        }
        let one = start(1).await.expect("starts");
        let _two = start(2).await.expect("starts");
        assert_eq!(one.execute(3).await, Ok(5));
    });
}

#[test]
fn a_founder_may_lose_its_disk_while_the_group_waits() {
    simulate(async {
        let site = Site::new(3);
        let one = Running::start(site.founder(1)).await;
        let two = Running::start(site.founder(2)).await;
        sleep(ELECTION * 3).await;
        stop(vec![two]).await;
        site.lose_disk(2);
        let two = Running::start(site.founder(2)).await;
        let _three = Running::start(site.founder(3)).await;
        one.add("a").await;
        assert_eq!(two.read().await, ["a"]);
    });
}

#[test]
fn empty_founders_elect_no_leader_while_another_one_is_down() {
    simulate(async {
        let site = Site::new(3);
        stop(site.establish("old", |builder| builder).await).await;
        let mut nodes = Vec::new();
        for number in 1..=2 {
            site.lose_disk(number);
            nodes.push(Running::start(site.founder(number).call_timeout(ELECTION * 8)).await);
        }
        nodes[0].node.read(Consistency::Linearizable).await.expect_err("it lacks a write");
        assert_eq!(nodes[0].term(), 0);
    });
}

#[test]
fn the_only_founder_stops_when_its_group_calls_and_remembers_that() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = grow(&site).await;
        stop(vec![nodes.remove(0)]).await;
        site.lose_disk(1);
        let empty = Running::start(alone(&site, 1)).await;
        let reason = empty.node.stopped().await;
        assert!(matches!(&reason, StopReason::WrongDisk(text) if text.contains("to join it")));
        assert_eq!(empty.term(), 0);
        assert_eq!(nodes[0].read().await, ["old"]);

        stop(nodes).await;
        assert_eq!(failure(alone(&site, 1)).await, Kind::DiskLost, "it has no address to ask");
        let _others =
            [Running::start(alone(&site, 2)).await, Running::start(alone(&site, 3)).await];
        let one = Running::start(alone(&site, 1).join(&site.addresses[1..])).await;
        assert_eq!(one.read().await, ["old"]);
    });
}

#[test]
fn the_only_founder_starts_at_the_former_address_of_another_node() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = grow(&site).await;
        stop(vec![nodes.remove(0)]).await;
        let builder = site.machine(1).expect("simulated").builder(7).data_dir(site.path(7));
        let new = Running::start(builder.address(&site.addresses[0])).await;
        new.add("new").await;
        assert_eq!(new.read().await, ["new"]);
    });
}

#[test]
fn a_backup_in_the_settings_is_not_restored_beside_a_majority() {
    simulate(async {
        let site = Site::new(3);
        let file = site.path("backup");
        let mut nodes = site.establish("old", Builder::rejoin).await;
        nodes[0].node.backup(&file).await.expect("written");
        site.share(1, &file);
        nodes[0].add("new").await;
        stop(vec![nodes.remove(0)]).await;
        site.lose_disk(1);
        let builder = site.founder(1).found_from_backup(&file);
        assert_eq!(failure(builder.clone()).await, Kind::DiskLost);
        assert_eq!(Running::start(builder.rejoin()).await.read().await, ["old", "new"]);
    });
}

#[test]
fn a_forgotten_minority_does_not_block_a_restore() {
    simulate(async {
        let site = Site::new(3);
        let file = site.path("backup");
        let mut nodes = grow(&site).await;
        nodes[0].node.backup(&file).await.expect("written");
        nodes[0].add("new").await;
        let restore = || alone(&site, 1).found_from_backup(&file);
        stop(vec![nodes.remove(0)]).await;
        site.lose_disk(1);
        let reason = Running::start(restore()).await.node.stopped().await;
        assert!(matches!(reason, StopReason::WrongDisk(_)), "beside a majority, {reason:?}");

        stop(vec![nodes.remove(0)]).await;
        site.lose_disk(1);
        sleep(ELECTION).await;
        assert_eq!(Running::start(restore()).await.read().await, ["old"]);
    });
}

#[test]
fn only_a_node_that_has_always_been_alone_refuses_to_start_beside_another_group() {
    simulate(async {
        let site = Site::new(3);
        let joining = || alone(&site, 2).join([&site.addresses[0]]);
        let two = Running::start(alone(&site, 2)).await;
        two.add("two").await;
        stop(vec![two]).await;
        let two = Running::start(joining()).await;
        assert_eq!(two.read().await, ["two"], "no group answers");
        stop(vec![two]).await;

        let one = Running::start(alone(&site, 1)).await;
        one.add("one").await;
        assert_eq!(failure(joining()).await, Kind::WrongOwner);

        // The address in the settings may be that of a former member.
        let two = Running::start(alone(&site, 2)).await;
        let member = NewMember { id: id(3), address: site.addresses[2].clone() };
        for change in [Change::AddLearner(member), Change::Remove(id(3))] {
            two.node.change_membership(change.into()).await.expect("committed");
        }
        stop(vec![two]).await;
        assert_eq!(Running::start(joining()).await.read().await, ["two"]);
    });
}

/// Connects nodes that run without a builder.
#[derive(Clone, Default)]
struct Wires(Arc<Mutex<BTreeMap<NodeId, Endpoint>>>);

impl Transport for Wires {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        let endpoints = self.0.lock().expect("not poisoned");
        for envelope in envelopes.drain(..) {
            let (Some(own), Some(peer)) =
                (endpoints.get(&envelope.from), endpoints.get(&envelope.to))
            else {
                continue;
            };
            let there = peer.admit(&own.greeting(peer.id()));
            if let Ok(admitted) = own.admit(&peer.greeting(own.id())).and(there) {
                drop(admitted.deliver(vec![envelope]));
            }
        }
    }
}

impl Peers for Wires {}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_builder_stops_only_if_it_has_lost_its_disk() {
    let wires = Wires::default();
    let start = |number, disk: &SimDisk, incarnation| {
        let options =
            Options { disk: Arc::new(disk.clone()), segment_bytes: 1 << 16, ..Options::default() };
        let identity = Identity { cluster_id: 0, node_id: id(number), incarnation };
        let founders = Membership::new([1, 2, 3].map(id)).expect("voters");
        let dir = Path::new("/raft");
        let (store, recovered) = if Wal::exists(dir, &options).expect("readable") {
            Wal::open(dir, identity.owner(), &options).expect("opens")
        } else {
            Wal::create(dir, identity, &founders, &options).expect("created")
        };
        let parts = Parts {
            cluster_id: 0,
            disk: Incarnation::new(incarnation).expect("not zero"),
            snapshots: Arc::new(store.snapshots()),
            store,
            transport: |endpoint| {
                wires.0.lock().expect("not poisoned").insert(id(number), endpoint);
                Ok(wires.clone())
            },
            machine: List::default(),
        };
        let config = Config::new(kontiki_core::Config::new(id(number)));
        machine::start(config, recovered.into_saved(Index::ZERO), parts).expect("starts")
    };
    let disks = [(); 3].map(|()| SimDisk::new());
    let nodes = [1, 2, 3].map(|number| start(number, &disks[number as usize - 1], number));
    nodes[2].propose(command("a")).await.expect("committed");
    nodes[2].shutdown().await;
    let restarted = start(3, &disks[2], 3);
    assert_eq!(restarted.propose(command("b")).await.expect("committed").response, 2);
    restarted.shutdown().await;
    let reason = timeout(LIMIT, start(3, &SimDisk::new(), 4).stopped()).await.expect("it stops");
    assert!(matches!(reason, StopReason::WrongDisk(_)), "{reason:?}");
}
