//! A transport of the user's over the built-in log.

use std::sync::Arc;

use kontiki::membership::{Change, NewMember};
use kontiki::storage::SnapshotStore;
use kontiki::transport::{Endpoint, OutgoingSnapshot, Peers, Transport};
use kontiki::{Builder, ExecuteError, NotExecuted, ReadError, StartErrorKind as Kind, StopReason};
use kontiki_core::{Envelope, Message, Term};
use tokio::time::timeout;

use super::snapshots::MemorySnapshots;
use super::{MemoryLog, Network, assert_fails, compacting, on_log, on_network};
use crate::events::Log;
use crate::kit::journals::{Journal, note};
use crate::kit::site::{Running, Site, stop};
use crate::kit::{LIMIT, List, eventually, id, propose_many, simulate};

/// A transport with the default methods of `Peers`.
pub(super) struct MessagesOnly(pub(super) Arc<dyn Transport>);

impl Transport for MessagesOnly {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        self.0.send(envelopes);
    }
}

impl Peers for MessagesOnly {}

fn on_messages(builder: Builder, network: &Network) -> Builder {
    let network = network.clone();
    builder.transport(move |endpoint| Ok(MessagesOnly(Arc::new(network.connect(endpoint)))))
}

async fn stop_reason(running: &Running) -> StopReason {
    timeout(LIMIT, running.node.stopped()).await.expect("the node stops")
}

#[test]
fn a_lost_disk_helps_no_stale_member_to_a_majority() {
    simulate(async {
        let site = Site::new(3);
        let network = Network::default();
        let start = |number| Running::start(on_network(site.founder(number), &network));
        let mut nodes = site.establish("a", |builder| on_network(builder, &network)).await;
        stop(vec![nodes.remove(1)]).await;
        nodes[0].read().await;
        nodes[0].add("b").await;
        stop(nodes).await;

        // Only node 1 still has `b`.
        site.lose_disk(3);
        let two = start(2).await;
        let three = start(3).await;
        let StopReason::WrongDisk(reason) = stop_reason(&three).await else {
            panic!("wrong reason")
        };
        assert!(reason.contains("node 2 knows member 3 with another disk"), "{reason}");
        assert_eq!(two.node.status().refusals, [reason]);
        assert_eq!(two.node.leadership().current().leader, None);
        let _one = start(1).await;
        assert_eq!(two.read().await, ["a", "b"]);
    });
}

#[test]
fn an_endpoint_takes_only_the_messages_of_the_peer_that_has_greeted() {
    let snapshots: Arc<dyn SnapshotStore> = Arc::new(MemorySnapshots::default());
    let (one, mut inbox) = Endpoint::for_test(7, id(1), &snapshots);
    let (two, _) = Endpoint::for_test(7, id(2), &snapshots);
    one.admit(b"junk").expect_err("malformed");
    let peer = one.admit(&two.greeting(id(1))).expect("admitted");
    let message = |from, to| {
        vec![Envelope { from: id(from), to: id(to), term: Term(1), message: Message::TimeoutNow }]
    };
    peer.deliver(message(3, 1)).expect_err("another sender");
    peer.deliver(message(2, 3)).expect_err("another receiver");
    peer.deliver(message(2, 1)).expect("delivered");
    let next = || inbox.control.try_recv().or_else(|_| inbox.bulk.try_recv()).ok();
    assert_eq!(Vec::from_iter(std::iter::from_fn(next)), [message(2, 1)]);
}

#[test]
fn a_new_member_waits_for_the_leader_and_catches_up_from_a_snapshot() {
    simulate(async {
        let site = Site::new(3);
        let network = Network::default();
        let plug =
            |builder| on_log(on_network(compacting(builder), &network), &MemoryLog::default());
        let mut nodes = Vec::new();
        for number in 1..=3 {
            let builder = site.node(number).members([(1, ""), (2, ""), (3, "")]);
            nodes.push(Running::start(plug(builder)).await);
        }
        propose_many(&nodes[0].node, 50).await;
        eventually("compacted", || nodes.iter().all(|running| running.node.status().base.0 > 0))
            .await;

        let four = Running::start(plug(site.node(4).never_found())).await;
        let add = Change::AddVoter(NewMember { id: id(4), address: "any text".into() });
        nodes[0].node.change_membership(add.into()).await.expect("added");
        four.settle(4).await;
        assert_eq!(four.read().await.len(), 50);
    });
}

#[test]
fn a_member_that_missed_its_removal_stops() {
    simulate(async {
        let site = Site::new(3);
        let network = Network::default();
        let mut nodes = site.establish("a", |builder| on_network(builder, &network)).await;
        stop(nodes.split_off(2)).await;
        nodes[0].read().await;
        nodes[0].node.change_membership(Change::Remove(id(3)).into()).await.expect("removed");
        nodes[0].settle(2).await;
        // A later leader sends nothing to a removed member.
        stop(nodes).await;
        let start = |number| Running::start(on_network(site.founder(number), &network));
        let others = [start(1).await, start(2).await];
        others[0].read().await;
        assert_eq!(stop_reason(&start(3).await).await, StopReason::Removed);
    });
}

#[test]
fn a_survivor_recovers_its_group_and_a_backup_founds_one() {
    simulate(async {
        let site = Site::new(3);
        let network = Network::default();
        let nodes = site.establish("a", |builder| on_network(builder, &network)).await;
        let backup = site.path("backup");
        nodes[0].node.backup(&backup).await.expect("written");
        site.share(1, &backup);
        stop(nodes).await;
        let one = Running::start(on_network(site.founder(1).recover(1, 0), &network)).await;
        assert_eq!(one.read().await, ["a"]);
        stop(vec![one]).await;

        (1..=3).for_each(|number| site.lose_disk(number));
        let nodes = site.found(|builder| on_network(builder.found_from_backup(&backup), &network));
        assert_eq!(nodes.await[2].read().await, ["a"]);
    });
}

#[test]
fn a_rolled_back_node_needs_a_transport_that_carries_questions() {
    simulate(async {
        let site = Site::new(3);
        let network = Network::default();
        let mut nodes = site.establish("a", |builder| on_network(builder, &network)).await;
        stop(nodes.split_off(2)).await;
        let started =
            on_messages(site.founder(3).rolled_back(), &network).start_machine(List::default());
        assert_fails(started.await, Kind::Settings, "rolled_back needs a transport that carries");
        let three = Running::start(on_network(site.founder(3).rolled_back(), &network)).await;
        assert_eq!(three.read().await, ["a"]);
    });
}

#[test]
fn without_snapshots_the_leader_names_the_transport_and_the_follower_says_that_it_is_behind() {
    simulate(async {
        let site = Site::new(3);
        let network = Network::default();
        let start = async |number| {
            let builder = on_messages(compacting(site.founder(number)), &network);
            builder.start(Journal::default()).await.expect("starts")
        };
        let nodes = [start(1).await, start(2).await];
        let three = start(3).await;
        three.execute(note("a")).await.expect("executed");
        three.shutdown().await;
        let behind = three.status().last;
        while nodes.iter().any(|node| node.status().base <= behind) {
            nodes[0].execute(note("b")).await.expect("executed");
        }

        let three = start(3).await;
        assert_eq!(three.read(|_| ()).await, Err(ReadError::TimedOut));
        let failed = three.execute(note("c")).await;
        let Err(ExecuteError::NotExecuted(NotExecuted::Behind { committed, .. })) = failed else {
            panic!("{failed:?}")
        };
        assert!(committed > three.status().last);
        let failures: Vec<_> =
            nodes.iter().filter_map(|node| node.status().snapshot_failure).collect();
        let [failure] = &failures[..] else { panic!("{failures:?}") };
        assert!(
            failure.starts_with("the transport carries no snapshots, so node 3 cannot"),
            "{failure}"
        );
    });
}

#[test]
fn the_leader_warns_of_a_transport_that_drops_each_snapshot() {
    struct Dropping(Arc<dyn Transport>);

    impl Transport for Dropping {
        fn send(&self, envelopes: &mut Vec<Envelope>) {
            self.0.send(envelopes);
        }
    }

    impl Peers for Dropping {
        fn send_snapshot(&self, _: OutgoingSnapshot) {}
    }

    simulate(async {
        let (log, _guard) = Log::capture(tracing::Level::WARN);
        let site = Site::new(3);
        let network = Network::default();
        let start = async |number| {
            let network = network.clone();
            let connect = move |endpoint| Ok(Dropping(Arc::new(network.connect(endpoint))));
            let builder = compacting(site.founder(number)).transport(connect);
            builder.start(Journal::default()).await.expect("starts")
        };
        let nodes = [start(1).await, start(2).await];
        let three = start(3).await;
        three.execute(note("a")).await.expect("executed");
        three.shutdown().await;
        while nodes.iter().any(|node| node.status().base <= three.status().last) {
            nodes[0].execute(note("b")).await.expect("executed");
        }

        let _three = start(3).await;
        let warnings = || log.lines_with("keeps failing to deliver a snapshot");
        eventually("a warning", || !warnings().is_empty()).await;
        assert!(warnings()[0].ends_with(r#"peer="3" failures=4"#), "{:?}", warnings());
    });
}
