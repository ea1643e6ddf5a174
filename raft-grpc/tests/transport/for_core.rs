//! `CoreTransport` takes its peers from a core, and hands out events for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{
    Append, Change, Config, Effect, Entries, Entry, Envelope, Event, Index, Instant, LogPosition,
    Membership, Message, NewMember, Payload, Raft, Round, Saved, Snapshot, SnapshotOffer,
    SnapshotSink, SnapshotSource, SnapshotStore, SnapshotStoreError, Term,
};
use kontiki_grpc::{ClusterId, CoreTransport, CoreTransportError};
use tokio::net::TcpListener;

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

/// A store that has no snapshot.
struct NoSnapshots;

type Stored<T> = Result<T, SnapshotStoreError>;

impl SnapshotStore for NoSnapshots {
    fn newest(&self) -> Stored<Option<Arc<dyn SnapshotSource>>> {
        Ok(None)
    }

    fn build(&self, _: &Snapshot) -> Stored<Box<dyn SnapshotSink>> {
        Err("the disk is full".into())
    }

    fn receive(&self, _: &SnapshotOffer) -> Stored<Box<dyn SnapshotSink>> {
        Err("the disk is full".into())
    }

    fn retain(&self, _: LogPosition) -> Stored<()> {
        Ok(())
    }
}

impl Follower {
    async fn start(node: u64, saved: Saved, peers: &[(u64, &String)]) -> Self {
        Self::start_on(listen().await.0, node, saved, peers).expect("valid")
    }

    fn start_on(
        listener: TcpListener,
        node: u64,
        mut saved: Saved,
        peers: &[(u64, &String)],
    ) -> Result<Self, CoreTransportError> {
        saved.incarnation = Some(identity(node).incarnation);
        let raft = Raft::restore(Config::new(id(node)), saved, 1, Instant(0)).expect("valid");
        let peers: BTreeMap<_, _> =
            peers.iter().map(|(peer, address)| (id(*peer), (*address).clone())).collect();
        let config = kontiki_grpc::Config::default();
        let transport =
            CoreTransport::start(&raft, ClusterId(7), config, &peers, listener, NoSnapshots)?;
        Ok(Self { raft, transport })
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
        self.handle(Event::Receive(envelope));
    }

    fn handle(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.raft.handle(Instant(0), event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Persist(write) => self.handle(Event::Persisted(write.ticket)),
                Effect::Send(envelope) => self.transport.send(&self.raft, envelope),
                Effect::MembershipCommitted { index, membership } => {
                    self.transport.commit_membership(index, &membership);
                }
                _ => {}
            }
        }
    }

    /// Returns each peer, with the only disk that is accepted from it.
    fn peers(&self) -> Vec<(u64, Option<u64>)> {
        let stats = self.transport.grpc().stats().into_iter();
        stats.map(|(peer, stats)| (peer.get(), stats.incarnation.map(|disk| disk.get()))).collect()
    }
}

#[tokio::test]
async fn an_outdated_copy_gets_no_transport() {
    let (mut listeners, addresses) = addresses().await;
    let mut saved = Saved::first_start(founded(&addresses[..3]));
    saved.knowledge.is_restored = true;
    let started = Follower::start_on(listeners.remove(1), 2, saved, &[]);
    assert_eq!(started.err(), Some(CoreTransportError::OutdatedCopy));
}

#[tokio::test]
async fn a_disk_is_identified_first_and_a_heartbeat_overtakes_waiting_entries() {
    let (mut listeners, addresses) = addresses().await;
    let saved = Saved::first_start(founded(&addresses[..2]));
    let [mut leader, mut follower] = [1, 2].map(|node| {
        Follower::start_on(listeners.remove(0), node, saved.clone(), &[]).expect("valid")
    });
    let mut send = |message| {
        let envelope = Envelope { from: id(1), to: id(2), term: Term(1), message };
        leader.transport.send(&leader.raft, envelope);
    };
    let append = Append { previous: LogPosition::ZERO, entries: Entries::EMPTY, commit: Index(0) };
    (0..1000).for_each(|_| send(Message::Append(append.clone())));
    let identified = Event::Identified { peer: id(1), incarnation: identity(1).incarnation };
    assert_eq!(follower.transport.recv().await, identified);
    follower.transport.recv().await;

    send(Message::Heartbeat { commit: Index(0), round: Round(1), sent_at: Instant(0) });
    for _ in 1..1000 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        if let Event::Receive(envelope) = follower.transport.recv().await
            && let Message::Heartbeat { .. } = envelope.message
        {
            return;
        }
    }
    panic!("the heartbeat has waited behind all entries");
}

#[tokio::test(start_paused = true)]
async fn only_the_newest_transfer_reports_its_end() {
    let mut node = Follower::start(1, Saved::first_start(Membership::unknown()), &[]).await;
    node.transport.send_snapshot(id(2), Term(1));
    node.transport.cancel_snapshots();
    node.transport.send_snapshot(id(3), Term(1));
    node.transport.send_snapshot(id(3), Term(2));
    assert_eq!(node.transport.recv().await, Event::SnapshotSent { peer: id(3), last: None });
    assert!(tokio::time::timeout(Duration::from_secs(1), node.transport.recv()).await.is_err());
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
    assert_eq!(Follower::start(2, saved, &[]).await.peers(), [(1, None), (3, Some(33))]);
}

#[tokio::test]
async fn a_disk_and_a_member_count_at_once_and_a_removal_once_it_is_committed() {
    let (_listeners, addresses) = addresses().await;
    let founders = founded(&addresses[..3]);
    let mut follower = Follower::start(2, Saved::first_start(founders.clone()), &[]).await;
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
    let mut follower = Follower::start(4, saved, &[(3, &addresses[2])]).await;
    let old = changed(&founded(&addresses[..2]), Change::SetIncarnation(id(2), incarnation(22)));
    follower.append(Some(&old), 1);
    assert_eq!(follower.peers(), [(1, None), (2, None), (3, None)]);
}
