//! Attacks on the peer ports of a live cluster, by an attacker that knows the ids, addresses,
//! incarnations and log positions of all members. The attacker claims to be each member, a removed
//! node and an unknown node; it holds connections and streams; and it sends random messages. The
//! cluster must keep its leader, term, members and data, its memory must stay bounded, and a member
//! that restarts meanwhile must be able to connect.
//!
//! `KONTIKI_TEST_ROUNDS=100` sends a hundred times as many random messages, from other seeds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kontiki::kontiki_core::{
    Append, Entry, Envelope, Index, Instant, LogPosition, Membership, Message, NodeId, Payload,
    RequestId, Requests, Round, Term,
};
use kontiki_server::proto::kontiki::member_change::Change;
use kontiki_server::proto::kontiki::{InspectResponse, NewMember};
use prost::Message as _;
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::kit::attacker::{
    ASK, Answer, CONFIRM, Connection, Hello, INTRODUCE, Offer, SHIP, TALK, VERSION, batch, refuse,
};
use crate::kit::{Cluster, DEADLINE, Load, rounds, text};

/// A long election timeout, so that a busy machine does not depose the leader.
const ELECTION: &str = "--election-timeout=4000";
const UNKNOWN: u64 = 0xbad;
const REMOVED: u64 = 0xdead;
/// The most additional memory that a node may use during the attacks.
const MEMORY_KIB_MAX: u64 = 100 << 10;

/// The attacker's knowledge of the cluster, and an address at which no node may call it.
struct Target {
    ports: Vec<u16>,
    nodes: Vec<InspectResponse>,
    address: String,
    called: Arc<AtomicUsize>,
}

impl Target {
    async fn find(cluster: &Cluster) -> Self {
        let mut nodes = Vec::new();
        for at in 0..3 {
            nodes.push(cluster.client(at).inspect().await.expect("a response"));
        }
        let trap = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
        let address = trap.local_addr().expect("bound").to_string();
        let called = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&called);
        tokio::spawn(async move {
            while let Ok((stream, _)) = trap.accept().await {
                count.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(refuse(stream));
            }
        });
        let ports = cluster.nodes.iter().map(|node| node.serve.peer_port).collect();
        Self { ports, nodes, address, called }
    }

    /// Returns a greeting to the node `to` that claims to come from `from`.
    fn hello(&self, from: u64, to: usize, lane: i32) -> Hello {
        let member = self.nodes[to].members.iter().find(|member| member.id == from);
        Hello {
            version: VERSION,
            cluster: self.nodes[to].cluster_id,
            from,
            to: self.nodes[to].member_id,
            incarnation: member.map_or(7, |member| member.incarnation.max(1)),
            lane,
            session: 7,
            address: self.address.clone(),
            calls_back: false,
        }
    }

    /// Returns the ids that greetings to the node `to` claim.
    fn names(&self, to: usize) -> Vec<u64> {
        let members = self.nodes.iter().map(|node| node.member_id);
        let others = members.filter(|id| *id != self.nodes[to].member_id);
        others.chain([UNKNOWN, REMOVED]).collect()
    }

    /// Returns messages on this lane that would harm the node `to`, the most harmful last.
    fn harm(&self, to: usize, lane: i32) -> Vec<Bytes> {
        let node = &self.nodes[to];
        let position = |index| LogPosition { term: Term(node.term), index: Index(index) };
        let zero = Instant(0);
        let messages = match lane {
            1 => vec![
                Message::Vote { last: position(node.last + 1000), transfer: true },
                Message::VoteReply { granted: true },
                Message::Heartbeat { commit: Index(node.last), round: Round(1), sent_at: zero },
            ],
            _ => vec![
                Message::TimeoutNow,
                Message::Propose {
                    session: 7,
                    requests: Requests { first: RequestId(1), count: 1 },
                    entries: [entry(0, 0)].into_iter().collect(),
                },
                Message::Append(Append {
                    previous: position(node.last),
                    entries: [entry(node.last + 1, node.term + 1)].into_iter().collect(),
                    commit: Index(node.last + 1),
                }),
            ],
        };
        let in_term = |term| messages.iter().map(move |it| envelope(term, it.clone()));
        let terms = [node.term, node.term + 1, 1 << 50, u64::MAX >> 1, u64::MAX];
        terms.into_iter().flat_map(in_term).map(|it| batch(&[it])).collect()
    }

    fn offer(&self, to: usize) -> Offer {
        let nobody = Membership::new(NodeId::new(UNKNOWN)).expect("a voter");
        let (term, last) = (self.nodes[to].term + 1, self.nodes[to].last + 1000);
        Offer {
            term,
            transfer: 7,
            last_term: term,
            last_index: last,
            membership: nobody.encode().into(),
            membership_index: last,
            len_bytes: u64::MAX,
        }
    }
}

fn entry(index: u64, term: u64) -> Entry {
    let payload = Payload::Command(Bytes::from_static(b"\x7fhostile"));
    Entry { index: Index(index), term: Term(term), payload }
}

fn envelope(term: u64, message: Message) -> Envelope {
    let node = NodeId::new(1).expect("not zero"); // Not sent: the greeting names both nodes.
    Envelope { from: node, to: node, term: Term(term), message }
}

fn assert_rejected(answer: Answer, what: &str) {
    assert!(matches!(answer, Answer::Refused | Answer::Closed), "{what}: {answer:?}");
}

/// Calls every node on every kind of stream, with all ids.
async fn impersonate_members(target: &Target) {
    for (to, port) in target.ports.iter().enumerate() {
        for from in target.names(to) {
            for (method, lane) in [(TALK, 1), (TALK, 2), (SHIP, 3), (ASK, 1)] {
                let harm = match lane {
                    3 => vec![target.offer(to).encode_part()],
                    lane => target.harm(to, lane),
                };
                for calls_back in [false, true] {
                    let hello = Hello { calls_back, ..target.hello(from, to, lane) };
                    let Some(connection) = Connection::open(*port).await else { continue };
                    let answer = connection.call(method, &hello.encode_to_vec(), &harm).await;
                    assert_rejected(answer, &format!("node {from:x} on lane {lane}"));
                }
            }
        }
    }
}

/// Holds connections and streams, and sends as many bytes on them as the node reads.
async fn exhaust(target: &Target) -> (Vec<TcpStream>, Vec<Connection>) {
    let (mut silent, mut connections) = (Vec::new(), Vec::new());
    let claims_16_mib = Bytes::from_static(&[0, 1, 0, 0, 0]);
    let (large, filling) = (Bytes::from(vec![b'x'; 200 << 10]), Bytes::from(vec![0; 4 << 20]));
    for port in &target.ports {
        for _ in 0..100 {
            silent.extend(TcpStream::connect(("127.0.0.1", *port)).await);
        }
        for number in 0..60 {
            let Some(connection) = Connection::open(*port).await else { continue };
            for method in [INTRODUCE, TALK, CONFIRM, SHIP, ASK, INTRODUCE] {
                let header = ("x-large", large.clone());
                let more = if number % 10 == 0 { &[header][..] } else { &[] };
                let begun =
                    timeout(Duration::from_millis(50), connection.begin(method, more)).await;
                let Ok(Some((_, mut body, mut seal))) = begun else { break };
                let _ = body.send_data(seal(&claims_16_mib), false);
                let _ = body.send_data(filling.clone(), false);
                // Dropping the body would reset the stream.
                tokio::spawn(async move {
                    let _ = std::future::poll_fn(|context| body.poll_reset(context)).await;
                });
            }
            connections.push(connection);
        }
    }
    (silent, connections)
}

/// Sends random greetings, messages and bytes.
async fn send_random_messages(target: &Target, seed: u64) {
    let mut random = Pcg64Mcg::seed_from_u64(seed);
    let bytes = |random: &mut Pcg64Mcg, max: usize| {
        let mut bytes = vec![0; random.random_range(0..max)];
        random.fill_bytes(&mut bytes);
        bytes
    };
    for _ in 0..100 {
        let to = random.random_range(0..3);
        let (names, lane) = (target.names(to), random.random_range(0..5));
        let mut hello = target.hello(names[random.random_range(0..names.len())], to, lane);
        hello.session = random.next_u64();
        let mut hello = hello.encode_to_vec();
        let mut messages = target.harm(to, lane);
        if random.random_bool(0.3) {
            let at = random.random_range(0..hello.len());
            hello[at] = random.random();
        }
        messages.truncate(random.random_range(0..4));
        messages.push(bytes(&mut random, 2000).into());
        let method = [TALK, SHIP, INTRODUCE, CONFIRM][random.random_range(0..4)];
        if let Some(connection) = Connection::open(target.ports[to]).await {
            let answer = connection.call(method, &hello, &messages).await;
            if [TALK, SHIP].contains(&method) {
                assert_rejected(answer, &format!("{method} with {hello:?}, seed {seed}"));
            }
        }
        if let Ok(mut raw) = TcpStream::connect(("127.0.0.1", target.ports[to])).await {
            let preface: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
            let begin = if random.random_bool(0.8) { preface } else { &[] };
            let bytes = [begin, &bytes(&mut random, 2000)].concat();
            let _ = raw.write_all(&bytes).await; // Ignore errors: the node may have closed it.
        }
    }
}

/// Checks that the node closes every silent connection.
async fn assert_closed(silent: Vec<TcpStream>) {
    let mut reading: JoinSet<_> = silent
        .into_iter()
        .map(|mut stream| async move {
            let mut received = Vec::new();
            timeout(DEADLINE, stream.read_to_end(&mut received)).await.is_ok()
        })
        .collect();
    while let Some(closed) = reading.join_next().await {
        assert!(closed.expect("no panic"), "a silent connection stays open");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_attacker_on_the_peer_ports_cannot_harm_the_cluster() {
    let mut cluster = Cluster::start_with(&[ELECTION]).await;
    let leader = cluster.leader().await;
    let member = NewMember { id: REMOVED, peer_urls: vec!["http://127.0.0.1:1".to_owned()] };
    cluster.client(leader).change_with_retry(&[Change::AddLearner(member)]).await;
    cluster.client(leader).change_with_retry(&[Change::Remove(REMOVED)]).await;
    let load = Load::start("load", &cluster.endpoints(), 2);
    load.wait_for_writes(200).await;
    let target = Target::find(&cluster).await;
    let peaks = |cluster: &Cluster| -> Vec<u64> {
        cluster.nodes.iter().map(|node| node.peak_kib().expect("the node is running")).collect()
    };
    let before = peaks(&cluster);

    impersonate_members(&target).await;
    for seed in 0..rounds(1) {
        send_random_messages(&target, seed as u64).await;
    }
    let (silent, connections) = exhaust(&target).await;
    load.wait_for_writes(20).await;
    let after = peaks(&cluster);
    // A member that restarts must be able to connect while the attacker holds all of this.
    let follower = (leader + 1) % 3;
    assert_eq!(cluster.nodes[follower].stop(), Some(0));
    cluster.nodes[follower].start();
    crate::rolling::caught_up(&cluster, follower).await;
    assert_closed(silent).await;
    drop(connections);

    let stored = cluster.assert_stored(&load.stop().await).await;
    assert!(
        stored.iter().all(|kv| text(&kv.key).starts_with("load/")),
        "another client has written"
    );
    let (was, is) =
        (&target.nodes[leader], cluster.client(leader).inspect().await.expect("a response"));
    assert_eq!((is.leader, is.term), (was.leader, was.term));
    assert_eq!(is.members.len(), 3);
    assert_eq!(target.called.load(Ordering::Relaxed), 0, "a node has called the attacker");
    println!("peak memory in KiB, before {before:?}, after {after:?}");
    for (before, after) in before.into_iter().zip(after) {
        assert!(after < before + MEMORY_KIB_MAX, "{before} KiB became {after} KiB");
    }
    for node in &cluster.nodes {
        assert!(!node.log().contains("panicked"), "{}", node.last_lines(20));
    }
}
