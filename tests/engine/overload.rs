//! Overload ends with its load, and no caller depends on another.

use std::sync::mpsc;
use std::task::{self, Waker};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kontiki::host::Remote;
use kontiki::{App, Caller, CallerLimits, Context, ExecuteError, Node, NotExecuted, ReadError};
use kontiki_testkit::world::{World, compute};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::kit::simulate;
use crate::kit::site::Site;

const SECOND: Duration = Duration::from_secs(1);
const COMMAND_TIME: Duration = Duration::from_millis(2);

/// Counts its commands, each of which names the time that it takes.
#[derive(Default, Serialize, Deserialize)]
struct Worker(u64);

impl App for Worker {
    type Command = Duration;
    type Response = ();

    fn apply(&mut self, _: &Context, time: Duration) {
        compute(time);
        self.0 += 1;
    }
}

/// Begins six times as many calls as `apply` can take, for three seconds.
async fn burst(
    node: &Node<Worker>,
    patience: Duration,
) -> JoinSet<Option<Result<(), ExecuteError>>> {
    let mut calls = JoinSet::new();
    for _ in 0..30 {
        for node in vec![node.clone(); 300] {
            calls.spawn(async move { timeout(patience, node.execute(COMMAND_TIME)).await.ok() });
        }
        sleep(SECOND / 10).await;
    }
    calls
}

#[test]
fn all_nodes_serve_within_a_second_after_a_burst_of_callers_that_give_up() {
    World::run(0, async |world| {
        let nodes = world.start(3, |builder| builder.start(Worker(0))).await;
        world.settle().await;
        let _calls = burst(&nodes.get(1).await, SECOND / 5).await;
        let ended = Instant::now();
        for id in 1..=3 {
            nodes.get(id).await.execute(Duration::ZERO).await.expect("executed");
        }
        assert!(ended.elapsed() < SECOND, "{:?} of simulated time", ended.elapsed());
    });
}

#[test]
fn callers_that_wait_in_an_overload_are_answered_or_refused_and_none_is_left_in_doubt() {
    World::run(0, async |world| {
        let nodes = world.start(3, |builder| builder.start(Worker(0))).await;
        world.settle().await;
        let start = Instant::now();
        let calls = burst(&nodes.get(1).await, Duration::MAX).await;
        let ended = Instant::now();
        nodes.get(2).await.read(|_| ()).await.expect("another node serves");
        assert!(ended.elapsed() < SECOND, "{:?} of simulated time", ended.elapsed());
        let outcomes = calls.join_all().await;
        let count = |outcome| {
            outcomes.iter().filter(|other| **other == Some(Result::clone(&outcome))).count()
        };
        let executed = count(Ok(()));
        assert_eq!(count(Err(NotExecuted::Overloaded.into())), outcomes.len() - executed);
        assert!(
            COMMAND_TIME * executed as u32 >= start.elapsed() * 8 / 10,
            "{executed} were executed"
        );
        assert_eq!(nodes.get(1).await.read(|worker| worker.0).await, Ok(executed as u64));
    });
}

#[test]
fn most_commands_of_an_overload_are_answered_although_their_callers_give_up_soon() {
    World::run(0, async |world| {
        let program = |builder: kontiki::Builder| {
            builder.serve_callers(CallerLimits::default()).start(Worker(0))
        };
        let node = world.start(3, program).await.get(1).await;
        world.settle().await;
        let connecting = world.machine(9).spawn(Caller::connect([world.machine(1).address()]));
        let remote = connecting.await.expect("runs").expect("connects").root::<Worker>();
        for is_remote in [false, true] {
            let before = node.read(|worker| worker.0).await.expect("read");
            let mut calls = JoinSet::new();
            for _ in 0..1000 {
                let node = node.clone();
                let remote = remote.clone();
                let time = 10 * COMMAND_TIME;
                let call = async move {
                    if is_remote { remote.execute(time).await } else { node.execute(time).await }
                };
                calls.spawn(timeout(SECOND / 4, call));
                sleep(time / 2).await;
            }
            let answered = calls.join_all().await.into_iter().flatten().flatten().count() as u64;
            let executed = node.read(|worker| worker.0).await.expect("read") - before;
            assert!(executed >= 450 && 10 * answered >= 8 * executed, "{answered} of {executed}");
        }
    });
}

#[test]
fn most_commands_of_an_overload_by_lists_are_answered_although_their_callers_give_up() {
    World::run(0, async |world| {
        let node = world.start(1, |builder| builder.start(Worker::default())).await.get(1).await;
        let mut calls = Vec::new();
        for _ in 0..3000 {
            let node = node.clone();
            calls.push(world.machine(1).spawn(async move {
                let list = node.execute_many([Duration::from_millis(5); 2]);
                timeout(Duration::from_secs(1), list)
                    .await
                    .is_ok_and(|all| all.iter().all(Result::is_ok))
            }));
            sleep(Duration::from_millis(3)).await;
        }
        let mut answered = 0;
        for call in calls {
            answered += 2 * u64::from(call.await.expect("it ends"));
        }
        let executed = node.read(|worker| worker.0).await.expect("read");
        assert!(answered > 1000 && 4 * answered > 3 * executed, "{answered} of {executed}");
    });
}

#[test]
fn a_slow_import_after_quick_commands_leaves_no_outcome_unknown_and_other_nodes_serve() {
    World::run(0, async |world| {
        let nodes = world.start(3, |builder| builder.start(Worker(0))).await;
        world.settle().await;
        let node = nodes.get(1).await;
        for _ in 0..10 {
            assert_eq!(node.execute_many([Duration::ZERO; 100]).await, vec![Ok(()); 100]);
        }
        let probing = async {
            sleep(SECOND).await;
            nodes.get(2).await.read(|_| ()).await
        };
        let import = node.execute_many([Duration::from_millis(15); 1000]);
        let (outcomes, probe) = tokio::join!(import, probing);
        assert_eq!(probe, Ok(()));
        let executed = outcomes.iter().take_while(|outcome| outcome.is_ok()).count();
        assert!(executed >= 400, "{executed} were executed");
        assert_eq!(
            outcomes[executed..],
            vec![Err(NotExecuted::Overloaded.into()); 1000 - executed]
        );
        assert_eq!(node.read(|worker| worker.0).await, Ok(1000 + executed as u64));
    });
}

#[test]
fn many_callers_leave_only_a_short_backlog_on_the_node_that_they_call() {
    World::run(0, async |world| {
        let program = |builder: kontiki::Builder| {
            builder.serve_callers(CallerLimits::default()).start(Worker(0))
        };
        let node = world.start(1, program).await.get(1).await;
        let mut calls = JoinSet::new();
        for _ in 0..40 {
            let connecting = world.machine(9).spawn(Caller::connect([world.machine(1).address()]));
            let remote = connecting.await.expect("runs").expect("connects").root::<Worker>();
            remote.execute(Duration::ZERO).await.expect("the session is open");
            calls.spawn(async move {
                sleep(SECOND).await;
                remote.execute_many([COMMAND_TIME; 100]).await
            });
            sleep(SECOND / 50).await;
        }
        sleep(SECOND + SECOND / 5).await;
        let began = Instant::now();
        node.execute(Duration::ZERO).await.expect("executed");
        assert!(began.elapsed() < 5 * SECOND, "{:?} of simulated time", began.elapsed());
    });
}

#[test]
fn a_stream_does_not_overload_a_slow_state_machine() {
    World::run(0, async |world| {
        let node = world.start(1, |builder| builder.start(Worker(0))).await.get(1).await;
        let outcomes: Vec<_> =
            node.execute_stream(stream::repeat(SECOND / 4)).take(200).collect().await;
        assert_eq!(outcomes, vec![Ok(()); 200]);
    });
}

#[test]
fn calls_and_streams_that_are_not_polled_delay_no_other_call() {
    simulate(async {
        let node = Site::new(1).node(1).start(Worker(0)).await.expect("starts");
        let context = &mut task::Context::from_waker(Waker::noop());
        node.execute(Duration::ZERO).await.expect("the session is open");
        let mut stream = node.execute_stream(stream::repeat(Duration::ZERO));
        assert!(stream.poll_next_unpin(context).is_pending());
        for _ in 0..5 {
            let mut unpolled = Box::pin(node.execute(Duration::ZERO));
            assert!(unpolled.as_mut().poll(context).is_pending());
            sleep(SECOND / 10).await;
            let start = Instant::now();
            node.execute(Duration::ZERO).await.expect("executed");
            assert!(start.elapsed() <= SECOND / 200, "{:?} of simulated time", start.elapsed());
        }
    });
}

#[test]
fn retries_on_a_stopped_node_let_other_tasks_run() {
    simulate(async {
        let node = Site::new(1).node(1).start(Worker(0)).await.expect("starts");
        node.shutdown().await;
        let other = tokio::spawn(async {});
        for _ in 0..1000 {
            assert_eq!(node.read(|_| ()).await, Err(ReadError::Stopped));
        }
        assert!(other.is_finished());
    });
}

#[test]
fn retries_let_other_tasks_run_after_the_runtime_of_the_node_has_ended() {
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let of_node = runtime().expect("a runtime");
    let node = of_node.block_on(Node::builder(1).data_dir(dir.path()).start(Worker(0)));
    let node = node.expect("starts");
    while of_node.block_on(node.execute(Duration::ZERO)).is_err() {}
    drop(of_node);
    runtime().expect("a runtime").block_on(async {
        let other = tokio::spawn(async {});
        for _ in 0..1000 {
            assert_eq!(node.execute(Duration::ZERO).await, Err(NotExecuted::Stopped.into()));
        }
        assert!(other.is_finished());
    });
}

#[test]
fn a_call_ends_at_its_timeout_although_the_runtime_of_the_node_is_blocked() {
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = |workers| {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(workers).enable_all().build().expect("a runtime")
    };
    let (of_node, of_caller) = (runtime(1), runtime(1));
    let builder = Node::builder(1).data_dir(dir.path()).call_timeout(SECOND / 2);
    let node = of_node.block_on(builder.start(Worker(0))).expect("starts");
    while of_caller.block_on(node.execute(Duration::ZERO)).is_err() {}

    let (_release, released) = mpsc::channel::<()>();
    let (report, blocked) = mpsc::channel();
    of_node.spawn(async move { report.send(()).ok().and(released.recv().ok()) });
    blocked.recv().expect("the task runs");
    let calls = async {
        tokio::join!(node.execute(Duration::ZERO), node.execute_many([Duration::ZERO; 2]))
    };
    let outcomes = of_caller.block_on(async { timeout(60 * SECOND, calls).await });
    assert_eq!(outcomes, Ok((Err(ExecuteError::Unknown), vec![Err(ExecuteError::Unknown); 2])));
}

#[test]
fn one_slow_command_does_not_fail_the_quick_ones_that_wait_behind_it() {
    World::run(0, async |world| {
        let nodes = world.start(1, |builder| builder.start(Worker(0))).await;
        let node = nodes.get(1).await;
        node.execute(Duration::ZERO).await.expect("the session is open");
        let quick = async {
            sleep(SECOND / 10).await;
            node.execute_many([Duration::ZERO; 2000]).await
        };
        let (slow, quick) = tokio::join!(node.execute(3 * SECOND), quick);
        assert_eq!((slow, quick.into_iter().find_map(Result::err)), (Ok(()), None));
    });
}

/// Starts three nodes in the newest format, and connects so many callers.
async fn many_callers(world: &World, count: u64) -> (Node<Worker>, Vec<Remote<Worker>>) {
    let program =
        |builder: kontiki::Builder| builder.serve_callers(CallerLimits::default()).start(Worker(0));
    let node = world.start(3, program).await.get(1).await;
    node.execute(Duration::ZERO).await.expect("executed");
    sleep(15 * SECOND).await; // The first comparison begins that format.
    let mut remotes = Vec::new();
    for at in 0..count {
        let connecting = Caller::connect([world.machine(1).address()]);
        let caller = world.machine(9 + at / 20).spawn(connecting).await.expect("runs");
        remotes.push(caller.expect("connects").root::<Worker>());
    }
    (node, remotes)
}

#[test]
fn most_commands_of_an_overload_from_many_sessions_are_answered() {
    World::run(0, async |world| {
        let (node, remotes) = many_callers(&world, 60).await;
        let time = 5 * COMMAND_TIME;
        let mut calls = JoinSet::new();
        for at in 0..2000 {
            let remote = remotes[at % remotes.len()].clone();
            calls.spawn(timeout(SECOND / 4, async move { remote.execute(time).await }));
            sleep(time / 2).await;
        }
        let answered = calls.join_all().await.into_iter().flatten().flatten().count() as u64;
        let executed = node.read(|worker| worker.0).await.expect("read");
        assert!(executed >= 950 && 10 * answered >= 8 * executed, "{answered} of {executed}");
    });
}

#[test]
fn many_sessions_whose_callers_wait_take_turns() {
    World::run(0, async |world| {
        let (_node, remotes) = many_callers(&world, 30).await;
        let mut callers = JoinSet::new();
        for remote in remotes {
            callers.spawn(async move {
                for _ in 0..10 {
                    let outcome = timeout(SECOND / 2, remote.execute(5 * COMMAND_TIME)).await;
                    assert_eq!(outcome, Ok(Ok(())));
                }
            });
        }
        callers.join_all().await;
    });
}
