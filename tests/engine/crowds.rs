//! Many callers at once, and the paths that save thread switches.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::task::Waker;
use std::thread::{self, ThreadId};
use std::time::Duration;

use kontiki::kontiki_core::{self, Envelope, Incarnation, Membership};
use kontiki::machine::{self, Config, Entry, Parts};
use kontiki::storage::{LogReader, LogStore, Saved, Write};
use kontiki::transport::{Peers, Transport};
use kontiki::{App, Context, Index, Node, StopReason};
use kontiki_driver::{Runner, StateMachine, protocol};
use kontiki_testkit::nodes::Nodes;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::kit::site::Site;
use crate::kit::{Group, List, command, eventually, id, simulate, world};

/// Counts commands, and notes the thread that executed the last one.
#[derive(Default, Serialize, Deserialize)]
struct Counter<const IS_QUICK: bool> {
    count: u64,
    ballast: String,
    #[serde(skip)]
    thread: Option<ThreadId>,
}

impl<const IS_QUICK: bool> App for Counter<IS_QUICK> {
    const IS_QUICK: bool = IS_QUICK;
    type Command = String;
    type Response = u64;

    fn apply(&mut self, _: &Context, command: String) -> u64 {
        assert_ne!(command, "panic");
        self.thread = Some(thread::current().id());
        self.count += 1;
        self.count
    }
}

/// Returns whether the thread of the runtime has executed a command of this size.
async fn is_inline<const IS_QUICK: bool>(node: &Node<Counter<IS_QUICK>>, bytes: usize) -> bool {
    sleep(Duration::from_secs(1)).await; // The last check ends.
    node.execute("x".repeat(bytes)).await.expect("executed");
    node.read(|it| it.thread).await.expect("read") == Some(thread::current().id())
}

#[tokio::test(start_paused = true)]
async fn only_quick_apps_run_on_the_engine_and_never_to_save_a_large_state() {
    assert!(!is_inline(&Nodes::start(1, Counter::<false>::default)[1], 1).await);
    let small = Nodes::start(1, Counter::<true>::default);
    assert!(is_inline(&small[1], 1).await && is_inline(&small[1], 900_000).await);
    small[1].execute("panic".into()).await.expect_err("rejected");
    assert_eq!(small[1].execute("x".into()).await, Ok(3));

    let large = || Counter::<true> { ballast: "x".repeat(50_000), ..Counter::default() };
    let large = Nodes::start(1, large);
    assert!(is_inline(&large[1], 1).await);
    assert!(!is_inline(&large[1], 900_000).await, "the command causes a new savepoint");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quick_app_waits_for_a_reader_on_another_thread_than_the_engine() {
    let nodes = Nodes::start(1, Counter::<true>::default);
    nodes[1].execute("x".into()).await.expect("the session is open");
    let (node, (release, released)) = (nodes[1].clone(), mpsc::channel::<()>());
    let (has_begun, runtime) =
        (Arc::new(AtomicBool::new(false)), tokio::runtime::Handle::current());
    let (reader, begun) = (node.clone(), Arc::clone(&has_begun));
    let reading = thread::spawn(move || {
        runtime.block_on(reader.read(move |_| {
            begun.store(true, Ordering::SeqCst);
            released.recv().expect_err("nothing is sent")
        }))
    });
    eventually("the read has begun", || has_begun.load(Ordering::SeqCst)).await;
    let mut calls = JoinSet::new();
    for _ in 0..3 {
        let (caller, last) = (node.clone(), node.status().last);
        calls.spawn(async move { caller.execute("x".into()).await });
        eventually("the engine goes on", || node.status().committed > last).await;
    }
    drop(release);
    assert!(reading.join().expect("no panic").is_ok());
    assert!(calls.join_all().await.iter().all(Result::is_ok));
}

/// Counts how often waiting readers would be woken.
#[derive(Default)]
struct Wakings(AtomicUsize);

impl protocol::Host for Wakings {
    fn on_unlock(&self, _: bool) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) -> std::io::Result<()> {
        thread::Builder::new().spawn(job).map(drop)
    }

    fn now(&self) -> Duration {
        Duration::ZERO
    }
}

#[test]
fn the_check_for_readers_wakes_those_that_it_has_turned_away() {
    let machine = Runner::new(Counter::<true>::default()).expect("encodable");
    let wakings = Arc::new(Wakings::default());
    machine.view().change(|replica| replica.set_host(wakings.clone()));
    wakings.0.store(0, Ordering::SeqCst);
    machine.is_quick(&[]);
    assert_eq!(wakings.0.load(Ordering::SeqCst), 1, "no batch need follow");
}

#[test]
fn no_read_begins_between_the_check_for_readers_and_quick_entries() {
    let mut machine = Runner::new(Counter::<true>::default()).expect("encodable");
    let view = machine.view();
    view.edit(|_| ()).expect("founded");
    let payload = kontiki_core::Payload::Empty;
    let entries = [Entry { index: Index(1), term: kontiki_core::Term(1), payload }];
    assert!(machine.is_quick(&entries));
    assert!(view.try_look(|_| ()).is_err());
    machine.apply(&entries, &mut Vec::new()).expect("applied");
    assert!(view.try_look(|_| ()).is_ok());
}

#[tokio::test(start_paused = true)]
async fn more_callers_than_places_are_each_executed_once() {
    let nodes = Nodes::start(3, Counter::<true>::default);
    let call = |node: Node<_>| async move { node.execute("x".into()).await.expect("executed") };
    let mut counts = Vec::new();
    for node in nodes.iter() {
        counts.push(call(node.clone()).await); // The node serves, and its session is open.
    }
    // All calls begin before an engine runs, so that those without a place must wait for one.
    let mut calls: Vec<_> = (3..4500).map(|at| Box::pin(call(nodes[1 + at % 3].clone()))).collect();
    let mut context = std::task::Context::from_waker(Waker::noop());
    tokio::task::unconstrained(async {
        assert!(calls.iter_mut().all(|call| call.as_mut().poll(&mut context).is_pending()));
    })
    .await;
    counts.extend(JoinSet::from_iter(calls).join_all().await);
    counts.sort_unstable();
    assert_eq!(counts, (1..=4500).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_does_not_take_its_answer_delays_no_other() {
    let nodes = Nodes::start(1, Counter::<true>::default);
    assert_eq!(nodes[1].execute("x".into()).await, Ok(1));
    let mut slow = pin!(nodes[1].execute("x".into()));
    assert!(slow.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop())).is_pending());
    for count in 3..1100 {
        assert_eq!(nodes[1].execute("x".into()).await, Ok(count));
    }
    assert_eq!(slow.await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_proposal_waits_behind_a_crowd_but_only_briefly() {
    let group = Group::new(3);
    let leader = group.leader().await.clone();
    leader.propose(command("first")).await.expect("committed");
    sleep(Duration::from_secs(1)).await;
    let last = leader.status().last.0;
    group.isolate(leader.status().id);
    let propose = || {
        let leader = leader.clone();
        tokio::spawn(async move { leader.propose(command("x")).await });
    };
    (0..8).for_each(|_| propose());
    while leader.status().last.0 < last + 8 {
        tokio::task::yield_now().await;
    }
    propose();
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
    assert_eq!(leader.status().last.0, last + 8);
    sleep(Duration::from_millis(4)).await;
    assert_eq!(leader.status().last.0, last + 9);
}

#[test]
fn a_forwarded_proposal_waits_only_while_the_callers_of_another_member_are_in_flight() {
    const MS: Duration = Duration::from_millis(1);
    simulate(async {
        let nodes = Site::new(3).establish("a", |it| it).await;
        let [leader, first, second] = [0, 1, 2].map(|at| &nodes[at].node);
        leader.transfer_leadership(Some(id(1))).await.expect("it leads");
        sleep(100 * MS).await;
        (1..=3).for_each(|number| world().machine(number).delay_disk(20 * MS));
        let crowd = async || {
            let propose =
                |node: machine::Handle<_>| async move { node.propose(command("x")).await };
            let calls: JoinSet<_> = (0..20).map(|_| propose(first.clone())).collect();
            sleep(5 * MS).await;
            calls
        };
        let ms_until_appended = async || {
            let last = leader.status().last;
            let waiting = async {
                let mut ms = 0;
                while leader.status().last == last {
                    sleep(MS).await;
                    ms += 1;
                }
                ms
            };
            tokio::join!(second.propose(command("x")), waiting).1
        };
        let alone = ms_until_appended().await;
        let calls = crowd().await;
        assert!((alone + 1..=alone + 3).contains(&ms_until_appended().await));
        assert!(calls.join_all().await.iter().all(Result::is_ok));
        crowd().await.join_all().await;
        assert_eq!(ms_until_appended().await, alone);

        // A later request of the same member does not overtake the proposal.
        let _calls = crowd().await;
        let transfer = async {
            sleep(MS).await;
            second.transfer_leadership(Some(id(1))).await
        };
        tokio::join!(second.propose(command("x")), transfer).0.expect("committed");
    });
}

/// A log that keeps nothing, and notes how it is used.
#[derive(Clone, Default)]
struct QuickLog {
    threads: Arc<Mutex<Vec<ThreadId>>>,
    is_broken: Arc<AtomicBool>,
    closings: Arc<AtomicUsize>,
}

impl LogStore for QuickLog {
    type Error = &'static str;
    type Reader = Self;

    fn is_quick(&self) -> bool {
        true
    }

    fn persist(&mut self, _: &[Write]) -> Result<(), &'static str> {
        self.threads.lock().expect("not poisoned").push(thread::current().id());
        if self.is_broken.load(Ordering::SeqCst) { Err("the log is broken") } else { Ok(()) }
    }

    fn reader(&self) -> Self {
        self.clone()
    }

    fn close(self) -> Result<(), &'static str> {
        self.closings.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

impl LogReader for QuickLog {
    type Error = &'static str;

    fn read(&self, _: Index, _: Index, _: usize, _: &mut Vec<Entry>) -> Result<(), &'static str> {
        Err("the entries are in the cache")
    }
}

struct Alone;

impl Transport for Alone {
    fn send(&self, _: &mut Vec<Envelope>) {}
}

impl Peers for Alone {}

#[tokio::test]
async fn a_quick_log_is_written_by_the_engine_and_closed_unless_it_has_failed() {
    for fails in [false, true] {
        let (log, dir) = (QuickLog::default(), tempfile::tempdir().expect("a directory"));
        let opened = Node::builder(1).data_dir(dir.path()).open().await.expect("opens");
        let parts = Parts {
            cluster_id: 0,
            disk: Incarnation::new(1).expect("not zero"),
            store: log.clone(),
            snapshots: opened.snapshots(),
            transport: |_| Ok(Alone),
            machine: List::default(),
        };
        let saved = Saved::first_start(Membership::new([id(1)]).expect("not empty"));
        let config = Config::new(kontiki_core::Config::new(id(1)));
        let node = machine::start(config, saved, parts).expect("starts");
        assert_eq!(node.propose(command("a")).await.map(|it| it.response), Ok(1));
        log.is_broken.store(fails, Ordering::SeqCst);
        assert_eq!(node.propose(command("b")).await.is_err(), fails);
        let broken = StopReason::Storage("the log is broken".into());
        assert_eq!(node.shutdown().await, if fails { broken } else { StopReason::Shutdown });
        assert_eq!(log.closings.load(Ordering::SeqCst), usize::from(!fails));
        let threads = log.threads.lock().expect("not poisoned");
        assert!(threads.len() >= 2 && threads.iter().all(|it| *it == thread::current().id()));
    }
}
