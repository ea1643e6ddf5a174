//! Many commands in one call, and the batches of concurrent calls.

use std::collections::{BTreeMap, BTreeSet};
use std::task::{self, Waker};
use std::time::Duration;

use kontiki::{App, Consistency, Context, ExecuteError, Index, Node, NotExecuted, Rejected};
use kontiki_testkit::world::{Fault, World};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::kit::site::Site;
use crate::kit::{simulate, world};

/// The indexes at which each text was executed.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Indexes(pub(crate) BTreeMap<String, Vec<u64>>);

impl App for Indexes {
    type Command = String;
    type Response = u64;

    fn apply(&mut self, context: &Context, text: String) -> u64 {
        assert_ne!(text, "panic");
        self.0.entry(text).or_default().push(context.index.0);
        context.index.0
    }
}

pub(crate) fn texts(numbers: std::ops::Range<u64>) -> impl Iterator<Item = String> {
    numbers.map(|number| number.to_string())
}

#[test]
fn each_command_has_its_own_index_and_outcome() {
    simulate(async {
        let node = Site::new(1).node(1).start(Indexes::default()).await.expect("starts");
        assert_eq!(node.execute_many([]).await, []);
        // The first 1024 open the session, and the last ones include one that cannot be proposed.
        let mut commands = Vec::from_iter(texts(0..2100));
        commands[1500] = "panic".into();
        commands[2090] = "x".repeat(8 << 20);
        let outcomes = node.execute_many(commands).await;

        let state = node.read(|it| it.0.clone()).await.expect("read");
        let expected = texts(0..2100).map(|text| match text.as_str() {
            "1500" => Err(NotExecuted::Rejected(Rejected::Panicked).into()),
            "2090" => Err(NotExecuted::TooLarge.into()),
            _ => Ok(state[&text][0]),
        });
        assert_eq!(outcomes, Vec::from_iter(expected));
        let indexes = BTreeSet::from_iter(state.values().flatten());
        assert_eq!(indexes.len(), 2098);

        node.shutdown().await;
        assert_eq!(node.execute_many(texts(0..2)).await, vec![Err(NotExecuted::Stopped.into()); 2]);
    });
}

#[test]
fn commands_that_have_not_begun_by_the_call_timeout_are_not_executed() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    simulate(async {
        let builder = Site::new(1).node(1).call_timeout(TIMEOUT);
        let node = builder.start(Indexes::default()).await.expect("starts");
        node.execute("first".into()).await.expect("the session is open");
        world().machine(1).delay_disk(5 * TIMEOUT);
        let start = Instant::now();
        let outcomes = node.execute_many(texts(0..3000)).await;
        assert_eq!(start.elapsed(), TIMEOUT);
        let begun = outcomes.iter().take_while(|it| **it == Err(ExecuteError::Unknown)).count();
        assert!((64..=1024).contains(&begun), "{begun} commands are in the first window");
        assert_eq!(outcomes[begun..], vec![Err(NotExecuted::Overloaded.into()); 3000 - begun]);

        world().machine(1).delay_disk(Duration::ZERO);
        sleep(5 * TIMEOUT).await;
        assert_eq!(node.read(|it| it.0.len()).await, Ok(1 + begun));
    });
}

#[test]
fn every_outcome_is_true_through_faults() {
    World::search(0..2, async |world| {
        let nodes = world.start(3, |it| it.start(Indexes::default())).await;
        let callers = nodes.clone();
        let calling = world.spawn(async move {
            let mut outcomes = Vec::new();
            for round in 0..200 {
                let node = callers.get(1 + round % 3).await;
                outcomes.extend(node.execute_many(texts(4 * round..4 * round + 4)).await);
                sleep(Duration::from_millis(20)).await;
            }
            outcomes
        });
        world.faults(Fault::ALL, Duration::from_secs(15)).await;
        world.settle().await;

        let outcomes = calling.await.expect("no panic");
        let mut state = nodes.get(1).await.read(|it| it.0.clone()).await.expect("read");
        assert!(outcomes.iter().flatten().count() > 400);
        for (text, outcome) in texts(0..800).zip(outcomes) {
            let indexes = state.remove(&text).unwrap_or_default();
            match outcome {
                Ok(index) => assert_eq!(indexes, [index]),
                Err(ExecuteError::Unknown) => assert!(indexes.len() <= 1),
                Err(_) => assert!(indexes.is_empty()),
            }
        }
    });
}

#[test]
fn concurrent_calls_share_their_syncs_and_none_affects_another() {
    simulate(async {
        let builder = Site::new(1).node(1).entry_bytes_max(4000);
        let node = builder.start(Indexes::default()).await.expect("starts");
        node.execute("first".into()).await.expect("the session is open");
        sleep(Duration::from_secs(1)).await;
        let mut commands = Vec::from_iter(texts(0..300));
        commands[100] = "panic".into();
        let operations = world().machine(1).disk().operations();
        let mut calls =
            Vec::from_iter(commands.iter().map(|text| Box::pin(node.execute(text.clone()))));
        for call in &mut calls {
            assert!(call.as_mut().poll(&mut task::Context::from_waker(Waker::noop())).is_pending());
        }
        assert_eq!(node.execute("x".repeat(4000)).await, Err(NotExecuted::TooLarge.into()));
        drop(calls.remove(0)); // The call that has opened the batch.
        let _never_polled = calls.remove(0);

        let mut indexes = BTreeSet::new();
        for (text, call) in commands[2..].iter().zip(calls) {
            match (text.as_str(), call.await) {
                ("panic", outcome) => {
                    assert_eq!(outcome, Err(NotExecuted::Rejected(Rejected::Panicked).into()))
                }
                (_, outcome) => {
                    let index = outcome.expect("executed");
                    let fresh = Consistency::Stale { at_least: Index(index) };
                    assert_eq!(
                        node.read_with(fresh, |state| state.0[text].clone()).await,
                        Ok(vec![index])
                    );
                    indexes.insert(index);
                }
            }
        }
        assert_eq!(indexes.len(), 297);
        let operations = world().machine(1).disk().operations() - operations;
        assert!(operations < 30, "{operations} operations of the disk");
        node.execute("last".into()).await.expect("a caller that is never polled holds nothing up");
    });
}

#[test]
fn a_batch_whose_callers_have_all_given_up_is_not_proposed() {
    simulate(async {
        let node = Site::new(1).node(1).start(Indexes::default()).await.expect("starts");
        node.execute("first".into()).await.expect("the session is open");
        world().machine(1).delay_disk(Duration::from_secs(1));
        let (full, late) = tokio::join!(
            node.execute_many(texts(0..1024)),
            timeout(Duration::from_millis(500), node.execute("late".into())),
        );
        assert!(full.iter().all(Result::is_ok) && late.is_err());
        node.execute("last".into()).await.expect("executed");
        assert_eq!(node.read(|state| state.0.contains_key("late")).await, Ok(false));
    });
}

#[test]
fn a_call_from_another_runtime_ends_when_that_of_the_node_is_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let starting = Node::builder(1).data_dir(dir.path()).start(Indexes::default());
    let node = runtime.block_on(starting).expect("starts");
    let other =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    other.block_on(node.execute("first".into())).expect("executed");
    drop(runtime);
    for _ in 0..2 {
        assert_eq!(other.block_on(node.execute("second".into())), Err(NotExecuted::Stopped.into()));
    }
}

#[test]
fn short_lists_share_batches_with_single_calls_and_keep_their_order() {
    simulate(async {
        let node = Site::new(1).node(1).start(Indexes::default()).await.expect("starts");
        node.execute("first".into()).await.expect("the session is open");
        let operations = world().machine(1).disk().operations();
        // The window cuts some of these lists, and the list with one command is a single call.
        let list =
            |number: u64| node.execute_many(texts(10 * number..10 * number + 1 + number % 7));
        let lists = futures_util::future::join_all((0..1000).map(list)).await;
        let stored = node.read(|state| state.0.clone()).await.expect("read");
        for (number, outcomes) in (0..).zip(lists) {
            let indexes =
                Vec::from_iter(outcomes.into_iter().map(|outcome| outcome.expect("executed")));
            assert!(indexes.is_sorted(), "{indexes:?}");
            let own = texts(10 * number..10 * number + 1 + number % 7)
                .flat_map(|text| stored[&text].clone());
            assert_eq!(indexes, Vec::from_iter(own));
        }
        let operations = world().machine(1).disk().operations() - operations;
        assert!(operations < 100, "{operations} operations of the disk");
    });
}
