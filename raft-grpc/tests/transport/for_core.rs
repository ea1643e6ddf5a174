//! `CoreTransport` takes its peers from a core, whose effects the tests ignore.

use std::collections::BTreeMap;
use std::sync::Arc;

use kontiki_core::{
    Append, Change, Config, Entry, Envelope, Event, Index, Instant, Membership, Message, NewMember,
    Payload, Raft, Saved, Term,
};
use kontiki_grpc::{ClusterId, CoreTransport, CoreTransportError, Inbound};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::common::{id, identity, incarnation, listen};

/// A follower of node 1.
struct Follower {
    raft: Raft,
    transport: CoreTransport,
}

/// Returns the addresses of the nodes 1 to 4, which never answer.
async fn addresses() -> (Vec<TcpListener>, Vec<String>) {
    let mut listeners = Vec::new();
    let mut addresses = Vec::new();
    for _ in 0..4 {
        let (listener, address) = listen().await;
        listeners.push(listener);
        addresses.push(address.to_string());
    }
    (listeners, addresses)
}

fn founded(addresses: &[String]) -> Membership {
    Membership::founded((1..).map(id).zip(addresses.iter().map(String::as_str))).expect("voters")
}

fn changed(membership: &Membership, change: Change) -> Membership {
    membership.changed(&[change], |_| true).expect("a valid change")
}

fn config(node: u64) -> Config {
    Config { incarnation: Some(identity(node).incarnation), ..Config::new(id(node)) }
}

fn start(raft: &Raft, peers: &[(u64, &String)]) -> Result<CoreTransport, CoreTransportError> {
    let inbound = Inbound {
        control: mpsc::channel(1).0,
        bulk: mpsc::channel(1).0,
        events: mpsc::channel(1).0,
        snapshots: None,
    };
    let peers: BTreeMap<_, _> =
        peers.iter().map(|(peer, address)| (id(*peer), (*address).clone())).collect();
    CoreTransport::start(raft, ClusterId(7), kontiki_grpc::Config::default(), &peers, inbound)
}

impl Follower {
    fn start(node: u64, saved: Saved, peers: &[(u64, &String)]) -> Self {
        let raft = Raft::restore(config(node), saved, 1, Instant(0)).expect("valid");
        let raft = raft.counting_recorded_disks();
        Self { transport: start(&raft, peers).expect("valid"), raft }
    }

    /// Receives an append from the leader, with a membership or only with a commit index.
    fn append(&mut self, membership: Option<&Membership>, commit: u64) {
        let previous = self.raft.last();
        let entry = |membership: &Membership| {
            let payload = Payload::Membership(Arc::new(membership.clone()));
            Entry { index: previous.index.next(), term: Term(1), payload }
        };
        let entries = membership.into_iter().map(entry).collect();
        let message = Message::Append(Append { previous, entries, commit: Index(commit) });
        let envelope = Envelope { from: id(1), to: self.raft.id(), term: Term(1), message };
        self.raft.handle(Instant(0), Event::Receive(envelope), &mut Vec::new());
        self.transport.send(&self.raft, &mut Vec::new());
    }

    /// Returns each peer, with the only disk that is accepted from it.
    fn peers(&self) -> Vec<(u64, Option<u64>)> {
        let stats = self.transport.grpc().stats().into_iter();
        stats.map(|(peer, stats)| (peer.get(), stats.incarnation.map(|disk| disk.get()))).collect()
    }
}

#[tokio::test]
async fn a_core_that_cannot_notice_a_lost_disk_gets_no_transport() {
    let restore = |config| {
        let saved = Saved::first_start(Membership::unknown());
        Raft::restore(config, saved, 1, Instant(0)).expect("valid")
    };
    let without_disk = restore(Config::new(id(2))).counting_recorded_disks();
    for raft in [without_disk, restore(config(2))] {
        assert_eq!(start(&raft, &[]).err(), Some(CoreTransportError::DisksNotCounted));
    }
    let transport = start(&restore(config(2)).counting_recorded_disks(), &[]).expect("valid");
    assert_eq!(transport.grpc().identity(), identity(2));
}

#[tokio::test]
async fn a_recorded_disk_is_expected_from_the_start() {
    let (_listeners, addresses) = addresses().await;
    let founders = founded(&addresses[..3]);
    let recorded = changed(&founders, Change::SetIncarnation(id(3), incarnation(33)));
    let mut saved = Saved::first_start(founders);
    saved.hard_state.term = Term(1);
    saved.log.push(Index(1), Index(1), Term(1));
    saved.memberships.push((Index(1), Arc::new(recorded)));
    assert_eq!(Follower::start(2, saved, &[]).peers(), [(1, None), (3, Some(33))]);
}

#[tokio::test]
async fn a_disk_and_a_member_count_at_once_and_a_removal_once_it_is_committed() {
    let (_listeners, addresses) = addresses().await;
    let founders = founded(&addresses[..3]);
    let mut follower = Follower::start(2, Saved::first_start(founders.clone()), &[]);
    let recorded = changed(&founders, Change::SetIncarnation(id(3), incarnation(33)));
    follower.append(Some(&recorded), 0);
    assert_eq!(follower.peers(), [(1, None), (3, Some(33))]);

    let learner = NewMember { id: id(4), address: addresses[3].clone() };
    let added = changed(&recorded, Change::AddLearner(learner));
    follower.append(Some(&added), 1);
    follower.append(Some(&changed(&added, Change::Remove(id(4)))), 2);
    assert_eq!(follower.peers(), [(1, None), (3, Some(33)), (4, None)]);
    follower.append(None, 3);
    assert_eq!(follower.peers(), [(1, None), (3, Some(33))]);
}

#[tokio::test]
async fn a_new_member_takes_only_addresses_from_the_memberships_before_its_own() {
    let (_listeners, addresses) = addresses().await;
    let saved = Saved::first_start(Membership::unknown());
    let mut follower = Follower::start(4, saved, &[(3, &addresses[2])]);
    let old = changed(&founded(&addresses[..2]), Change::SetIncarnation(id(2), incarnation(22)));
    follower.append(Some(&old), 1);
    assert_eq!(follower.peers(), [(1, None), (2, None), (3, None)]);
}
