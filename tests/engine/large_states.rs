//! The standby, snapshots that follow the size of the state, and the cache of tables.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use futures_util::future::join_all;
use kontiki::machine::{Entry, Payload, SnapshotError, StateMachine};
use kontiki::{App, Builder, Context, Index, Node, Table, Tables};
use kontiki_testkit::nodes::Nodes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::{sleep, timeout};

use crate::kit::journals::{Journal, note};
use crate::kit::site::Site;
use crate::kit::{LIMIT, command, eventually, simulate};

/// No [`Sum`] is serialized while this is locked.
static SERIALIZING: RwLock<()> = RwLock::new(());
static IS_WAITING: AtomicBool = AtomicBool::new(false);

#[derive(Default, Serialize, Deserialize)]
struct Sum(#[serde(serialize_with = "wait_and_serialize")] u64);

fn wait_and_serialize<S: Serializer>(sum: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    IS_WAITING.fetch_or(SERIALIZING.try_read().is_err(), SeqCst);
    drop(SERIALIZING.read());
    sum.serialize(serializer)
}

impl App for Sum {
    const STANDBY: bool = true;

    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: &Context, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

#[tokio::test]
async fn commands_continue_while_the_standby_is_captured() {
    let mut nodes =
        Nodes::builder(1).configure(|config| config.call_timeout = LIMIT).start(Sum::default);
    let node = nodes[1].clone();
    assert_eq!(node.execute(1).await, Ok(1));

    let gate = SERIALIZING.write();
    let taker = node.clone();
    let snapshot = tokio::spawn(async move { taker.snapshot().await });
    eventually("a capture has begun", || IS_WAITING.load(SeqCst)).await;
    for sum in 2..100 {
        assert_eq!(node.execute(1).await, Ok(sum));
    }
    assert!(!snapshot.is_finished());
    drop(gate);
    while !snapshot.is_finished() {
        node.execute(0).await.expect("executed");
    }
    snapshot.await.expect("no panic").expect("written");
    assert_eq!(node.read(|sum| sum.0).await, Ok(99));
    nodes.restart(1).await.expect("restarts");
    assert_eq!(nodes[1].read(|sum| sum.0).await, Ok(99));
}

#[derive(Default, Serialize, Deserialize)]
struct Busy(u64);

impl App for Busy {
    const STANDBY: bool = true;

    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {
        std::thread::sleep(Duration::from_millis(1));
        self.0 += 1;
    }
}

#[tokio::test]
async fn a_snapshot_of_the_standby_ends_although_apply_is_never_idle() {
    let nodes = Nodes::builder(1).start(Busy::default);
    let node = &nodes[1];
    let load = (0..32).map(async |_| while node.execute(()).await.is_ok() {});
    let snapshots = async {
        for _ in 0..3 {
            sleep(Duration::from_millis(200)).await;
            let taken = timeout(LIMIT, node.snapshot()).await.expect("the copies are exchanged");
            assert!(matches!(taken, Ok(_) | Err(SnapshotError::NothingNew { .. })), "{taken:?}");
        }
    };
    tokio::select! {
        _ = join_all(load) => panic!("a command has failed"),
        () = snapshots => {}
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Slow(#[serde(serialize_with = "sleep_and_serialize")] ());

fn sleep_and_serialize<S: Serializer>(_: &(), serializer: S) -> Result<S::Ok, S::Error> {
    std::thread::sleep(Duration::from_millis(20));
    serializer.serialize_unit()
}

impl App for Slow {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {}
}

#[tokio::test]
async fn the_status_has_the_time_that_captures_have_taken() {
    let nodes = Nodes::builder(1).start(Slow::default);
    let wait_ms = || nodes[1].status().app.expect("an app").capture_wait_ms;
    nodes[1].read(|_| ()).await.expect("founded");
    nodes[1].snapshot().await.expect("taken");
    let before = wait_ms();
    nodes[1].execute(()).await.expect("executed");
    eventually("a comparison is counted", || wait_ms() >= before + 20).await;
}

#[test]
#[ignore = "slow: a large state"]
fn snapshots_follow_the_size_of_the_state_unless_a_threshold_is_set() {
    // The default is then a snapshot after 20 entries.
    kontiki_driver::threshold::set_shrunk(true);
    let snapshots_with = |settings: fn(Builder) -> Builder| {
        let mut indexes = BTreeSet::new();
        simulate(async {
            let builder = settings(Site::new(1).founder(1));
            let node = builder.start(Journal::default()).await.expect("starts");
            node.execute(note("x".repeat(4_000_000))).await.expect("executed");
            drop(node.snapshot().await); // One may be in progress already.
            node.execute(note("")).await.expect("executed");
            drop(node.snapshot().await);
            for _ in 0..200 {
                node.execute(note("")).await.expect("executed");
                indexes.insert(node.status().snapshot);
            }
        });
        indexes.len() - 1
    };
    assert_eq!(snapshots_with(|builder| builder), 0);
    assert!(snapshots_with(|builder| builder.snapshot_entries(20)) >= 5);
    assert!(snapshots_with(|builder| builder.snapshot_bytes(64 << 20)) >= 5);
    kontiki_driver::threshold::set_shrunk(false);
}

/// A state machine whose snapshots have 40 MB. They cannot be read while the gate is locked.
#[derive(Clone, Default)]
struct Bulky {
    applied: Index,
    captures: Arc<AtomicU32>,
    gate: Arc<RwLock<()>>,
}

impl Read for Bulky {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        drop(self.gate.read());
        Ok(0)
    }
}

impl StateMachine for Bulky {
    type Response = ();
    type Error = String;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<()>) -> Result<(), String> {
        for entry in entries {
            self.applied = entry.index;
            responses.extend(matches!(entry.payload, Payload::Command(_)).then_some(()));
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        self.captures.fetch_add(1, SeqCst);
        Ok(Box::new(self.clone().chain(io::repeat(7).take(40_000_000))))
    }

    fn restore(&mut self, _: Index, _: &mut dyn Read) -> Result<(), String> {
        Err("the test has no restart".into())
    }
}

#[tokio::test]
async fn the_size_of_a_snapshot_counts_as_soon_as_it_is_written() {
    let dir = tempfile::tempdir().expect("a directory");
    let machine = Bulky::default();
    let gate = machine.gate.write();
    // The default is then a snapshot after 20 entries.
    kontiki_driver::threshold::set_shrunk(true);
    let started = Node::builder(1).data_dir(dir.path()).start_machine(machine.clone()).await;
    let node = started.expect("starts");
    for _ in 0..50 {
        node.propose(command("")).await.expect("committed");
    }
    drop(gate);
    eventually("the snapshot is written", || node.status().snapshot > Index::ZERO).await;
    node.propose(command("")).await.expect("committed");
    kontiki_driver::threshold::set_shrunk(false);
    assert_eq!(machine.captures.load(SeqCst), 1);
}

/// No long [`Gated`] is decoded while this is locked.
static DECODING: RwLock<()> = RwLock::new(());
static ENCODINGS: AtomicU32 = AtomicU32::new(0);
static IS_DECODING: AtomicBool = AtomicBool::new(false);

#[derive(Default, Serialize, Deserialize)]
struct Gated(
    #[serde(serialize_with = "count_and_serialize", deserialize_with = "deserialize_and_wait")]
    String,
);

fn count_and_serialize<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    ENCODINGS.fetch_add(1, SeqCst);
    text.serialize(serializer)
}

fn deserialize_and_wait<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text.len() > 1_000_000 {
        IS_DECODING.store(true, SeqCst);
        drop(DECODING.read());
    }
    Ok(text)
}

impl App for Gated {
    /// The bytes that the command adds, and the time that it takes.
    type Command = (usize, Duration);
    type Response = ();

    fn apply(&mut self, _: &Context, (bytes, time): Self::Command) {
        self.0 += &"x".repeat(bytes);
        std::thread::sleep(time);
    }
}

#[tokio::test]
#[ignore = "slow: a large state"]
async fn checks_and_snapshots_wait_while_a_savepoint_is_verified() {
    let dir = tempfile::tempdir().expect("a directory");
    let gate = DECODING.write();
    // The default is then a snapshot after 20 entries.
    kontiki_driver::threshold::set_shrunk(true);
    let node = Node::builder(1).data_dir(dir.path()).start(Gated::default()).await.expect("starts");
    let app = || node.status().app.expect("an app");
    node.execute((300_000, Duration::ZERO)).await.expect("executed");
    eventually("the size is known", || app().state_bytes > 200_000).await;
    // A replay of this command would take too long, so it is followed by a savepoint.
    node.execute((60_000_000, Duration::from_millis(400))).await.expect("executed");
    node.execute(Default::default()).await.expect("executed");
    eventually("the savepoint is being verified", || IS_DECODING.load(SeqCst)).await;
    // A check may have been proposed before that.
    node.execute(Default::default()).await.expect("executed");
    assert!(node.status().applied < Index(20), "no snapshot is due yet");

    let before = ENCODINGS.load(SeqCst);
    for _ in 0..30 {
        node.execute(Default::default()).await.expect("executed");
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(ENCODINGS.load(SeqCst), before);
    drop(gate);
    let until_snapshot = async {
        while node.status().snapshot == Index::ZERO {
            node.execute(Default::default()).await.expect("executed");
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LIMIT, until_snapshot).await.expect("the waiting snapshot is taken");
    kontiki_driver::threshold::set_shrunk(false);
}

const TEXTS: Table<u8, String> = Table::new("texts");

#[derive(Default, Serialize, Deserialize)]
struct Texts(Tables);

impl App for Texts {
    type Command = u8;
    type Response = ();

    fn apply(&mut self, _: &Context, key: u8) {
        self.0.insert(TEXTS, key, &"x".repeat(10_000));
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.0)
    }
}

#[test]
fn rows_that_fit_into_the_cache_are_not_read_again() {
    for (cache_bytes, fits) in [(64 << 10, false), (8 << 20, true)] {
        simulate(async {
            let site = Site::new(1);
            let start = || site.founder(1).table_cache_bytes(cache_bytes).start(Texts::default());
            let node = start().await.expect("starts");
            assert!(node.execute_many(0..50).await.iter().all(Result::is_ok));
            node.shutdown().await;

            let node: Node<Texts> = start().await.expect("restarts");
            let count = |texts: &Texts| (0..50).filter_map(|key| texts.0.get(TEXTS, key)).count();
            assert_eq!(node.read(count).await, Ok(50));
            sleep(Duration::from_millis(10)).await;
            site.machine(1).expect("simulated").disk().fail_reads(0, u64::MAX);
            assert_eq!(node.read(count).await.is_ok(), fits, "{cache_bytes}");
        });
    }
}
