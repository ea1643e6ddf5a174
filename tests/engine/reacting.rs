//! Reads beside a slow `apply`, waiting for the state, timers, and states with a cheap copy.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kontiki::{App, Consistency, Context, Index, Node, NotExecuted, ReadError, Rejected, Timers};
use kontiki_testkit::nodes::Nodes;
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::timeout;

use crate::kit::{LIMIT, eventually};

/// Blocks a thread of the node until the test lets it pass. It is open unless a test has closed it.
#[derive(Clone, Default)]
struct Gate(Arc<Mutex<Option<Closed>>>);

type Closed = (Sender<()>, Receiver<()>);

impl Gate {
    /// Returns a receiver that hears when a thread has arrived, and a sender that opens the gate
    /// when it is dropped.
    fn close(&self) -> (Receiver<()>, Sender<()>) {
        let ((arrive, arrived), (opener, opened)) = (channel(), channel());
        *self.0.lock().expect("no panic") = Some((arrive, opened));
        (arrived, opener)
    }

    fn pass(&self) {
        let closed = self.0.lock().expect("no panic").take();
        if let Some((arrive, opened)) = closed {
            arrive.send(()).expect("the test waits");
            opened.recv().expect_err("nothing is sent");
        }
    }

    /// Passes the gate when a snapshot is encoded.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if std::thread::current().name() == Some("kontiki-encode") {
            self.pass();
        }
        serializer.serialize_unit()
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Shop {
    stock: HashMap<u64, HashSet<u64>>,
    /// The times at which timers have fired.
    rung: Vec<Duration>,
    timers: Timers<Command>,
    #[serde(skip)]
    in_apply: Gate,
    #[serde(skip_deserializing, serialize_with = "Gate::serialize")]
    in_encoder: Gate,
}

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Stock(u64),
    Spoil,
    RingIn(Duration),
    Ring,
}

impl App for Shop {
    type Command = Command;
    type Response = Duration;

    fn apply(&mut self, context: &Context, command: Command) -> Duration {
        self.in_apply.pass();
        match command {
            Command::Stock(item) => self.stock.entry(item % 7).or_default().extend([item]),
            Command::Spoil => {
                self.stock.clear();
                panic!("spoilt");
            }
            Command::RingIn(delay) => {
                self.timers.schedule(context.time + delay, Command::Ring);
            }
            Command::Ring => self.rung.push(context.time),
        }
        context.time
    }

    fn cheap_copy(&self) -> Option<Self> {
        Some(self.clone())
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }
}

fn items(shop: &Shop) -> usize {
    shop.stock.values().map(HashSet::len).sum()
}

/// Starts a node on real time, which passes while its threads are blocked.
async fn alone(shop: &Shop) -> Nodes<Node<Shop>> {
    let shop = shop.clone();
    let nodes =
        Nodes::builder(1).configure(|it| it.call_timeout = LIMIT).start(move || shop.clone());
    nodes[1].read(|_| ()).await.expect("founded");
    nodes[1].snapshot().await.expect("taken");
    nodes
}

fn three() -> Nodes<Node<Shop>> {
    Nodes::builder(3).configure(|config| config.snapshot_entries = 50).start(Shop::default)
}

#[tokio::test]
async fn readers_do_not_block_the_runtime_while_a_command_is_applied() {
    let shop = Shop::default();
    let node = alone(&shop).await[1].clone();
    let (arrived, opener) = shop.in_apply.close();
    let writer = node.clone();
    let write = tokio::spawn(async move { writer.execute(Command::Stock(1)).await });
    eventually("apply has begun", || arrived.try_recv().is_ok()).await;
    // If the only thread of the runtime blocks, this one opens the gate, and the reads end early.
    let (is_alive, watchdog) = channel::<()>();
    std::thread::spawn(move || (watchdog.recv_timeout(LIMIT), opener));
    let reads = [(); 4].map(|()| {
        let (node, stale) = (node.clone(), Consistency::Stale { at_least: Index::ZERO });
        tokio::spawn(async move { node.read_with(stale, items).await })
    });
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!(reads.iter().all(|read| !read.is_finished()));
    drop(is_alive);
    for read in reads {
        assert_eq!(read.await.expect("no panic"), Ok(1));
    }
    write.await.expect("no panic").expect("executed");
}

#[tokio::test]
async fn commands_continue_while_a_cheap_copy_is_encoded() {
    let shop = Shop::default();
    let mut nodes = alone(&shop).await;
    let node = nodes[1].clone();
    node.execute(Command::Stock(1)).await.expect("executed");
    let (arrived, opener) = shop.in_encoder.close();
    let taker = node.clone();
    let snapshot = tokio::spawn(async move { taker.snapshot().await });
    eventually("the encoder has begun", || arrived.try_recv().is_ok()).await;
    node.execute(Command::Stock(2)).await.expect("executed");
    let rejected = node.execute(Command::Spoil).await;
    assert_eq!(rejected, Err(NotExecuted::Rejected(Rejected::Panicked).into()));
    assert_eq!(node.read(items).await, Ok(2));
    drop(opener);
    snapshot.await.expect("no panic").expect("written");
    nodes.restart(1).await.expect("restarts");
    assert_eq!(nodes[1].read(items).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_node_follows_its_state_and_hash_maps_raise_no_alarm() {
    let nodes = three();
    let mut changes = nodes[2].changes();
    assert_eq!(changes.next(items).await, Ok(0));
    let early = timeout(Duration::from_millis(300), changes.next(items)).await;
    assert!(early.is_err(), "no command was executed");
    nodes[1].execute(Command::Stock(0)).await.expect("executed");
    assert_eq!(changes.next(items).await, Ok(1));

    let writes = async {
        for item in 1..200 {
            nodes[item % 3 + 1].execute(Command::Stock(item)).await.expect("executed");
        }
    };
    let (waited, ()) = tokio::join!(nodes[3].wait_for(|shop| items(shop) == 200), writes);
    assert_eq!(waited, Ok(()));
    nodes[2].shutdown().await; // After a last comparison.
    for node in nodes.iter() {
        let app = node.status().app.expect("an app");
        assert_eq!((app.divergence, app.repairs), (None, 0));
        assert!(app.state_bytes > 0, "the states were compared");
    }
    assert_eq!(nodes[2].wait_for(|_| false).await, Err(ReadError::Stopped));
}

#[tokio::test(start_paused = true)]
async fn timers_fire_once_and_not_early_although_their_leader_has_stopped() {
    let nodes = three();
    let (delay, mut due) = (Duration::from_millis(500), Vec::new());
    for _ in 0..5 {
        due.push(nodes[1].execute(Command::RingIn(delay)).await.expect("executed") + delay);
    }
    nodes.stop(nodes.leader().await).await;
    let next = &nodes[nodes.leader().await];
    assert_eq!(timeout(LIMIT, next.wait_for(|shop| shop.timers.is_empty())).await, Ok(Ok(())));
    let rung = next.read(|shop| shop.rung.clone()).await.expect("runs");
    assert_eq!(rung.len(), 5);
    assert!(rung.iter().zip(&due).all(|(rung, due)| rung >= due), "{rung:?} before {due:?}");
}

#[tokio::test(start_paused = true)]
async fn threads_may_share_a_read_whose_result_they_may_not() {
    fn shared<F: Future + Send + Sync>(future: F) -> F {
        future
    }
    let nodes = Nodes::builder(1).start(Shop::default);
    let node = &nodes[nodes.leader().await];
    let count = |shop: &Shop| Rc::new(shop.stock.len());
    assert_eq!(shared(node.read(count)).await, Ok(Rc::new(0)));
    assert_eq!(shared(node.changes().next(count)).await, Ok(Rc::new(0)));
}
