//! Tasks that run on the leader only, and callers that wait for the state.

use kontiki::machine::Handle;
use kontiki::status::FencingToken;
use kontiki::{Index, NodeId, StopReason};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::kit::{Group, LIMIT, command, propose_many};

#[derive(Debug, PartialEq)]
enum Event {
    Started(FencingToken),
    Dropped,
}

struct ReportsDrop(mpsc::UnboundedSender<Event>);

impl Drop for ReportsDrop {
    fn drop(&mut self) {
        let _ = self.0.send(Event::Dropped);
    }
}

/// A task for the leader, and its events.
struct Task {
    events: mpsc::UnboundedReceiver<Event>,
    running: JoinHandle<StopReason>,
}

impl Task {
    fn spawn<F: Future<Output = ()> + Send + 'static>(
        node: &Handle<usize>,
        work: fn() -> F,
    ) -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        let running = tokio::spawn(node.while_leader(move |token| {
            let sender = sender.clone();
            async move {
                sender.send(Event::Started(token)).expect("the test listens");
                let _reports = ReportsDrop(sender);
                work().await;
                tokio::task::yield_now().await;
            }
        }));
        Self { events, running }
    }

    async fn next(&mut self) -> Option<Event> {
        timeout(LIMIT, self.events.recv()).await.expect("an event in time")
    }

    async fn started(&mut self) -> FencingToken {
        match self.next().await {
            Some(Event::Started(token)) => token,
            other => panic!("not started: {other:?}"),
        }
    }
}

async fn transfer(group: &Group, to: NodeId) {
    // The member has caught up once it has applied a command of its own.
    group[to].propose(command("x")).await.expect("committed");
    let transferred = async { while group[to].transfer_leadership(Some(to)).await != Ok(to) {} };
    timeout(LIMIT, transferred).await.expect("transferred in time");
}

#[tokio::test(start_paused = true)]
async fn the_task_of_the_leader_moves_with_the_leadership() {
    let group = Group::new(3);
    let first = group.leader().await;
    let second = group.followers().await[0];
    let mut on_first = Task::spawn(first, std::future::pending);
    let mut on_second = Task::spawn(&group[second], std::future::pending);
    let first_token = on_first.started().await;
    assert_eq!(Some(first_token), first.fencing_token());

    transfer(&group, second).await;
    assert_eq!(on_first.next().await, Some(Event::Dropped));
    let second_token = on_second.started().await;
    assert!(second_token > first_token);

    transfer(&group, first.status().id).await;
    assert_eq!(on_second.next().await, Some(Event::Dropped));
    assert!(on_first.started().await > second_token);

    group.isolate(first.status().id);
    assert_eq!(on_first.next().await, Some(Event::Dropped), "an isolated leader steps down");
}

#[tokio::test(start_paused = true)]
async fn a_task_that_returns_runs_once_in_a_leadership() {
    let group = Group::new(1);
    let mut task = Task::spawn(&group[1], || async {});
    task.started().await;
    assert_eq!(task.next().await, Some(Event::Dropped));
    propose_many(&group[1], 3).await;
    assert!(!task.running.is_finished());
    group[1].shutdown().await;
    assert_eq!(task.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn the_task_ends_with_the_node_and_does_not_keep_it_running() {
    let group = Group::new(1);
    let mut task = Task::spawn(&group[1], std::future::pending);
    task.started().await;
    drop(group);
    assert_eq!(task.next().await, Some(Event::Dropped));
    assert_eq!(task.running.await.expect("no panic"), StopReason::Shutdown);
}

#[tokio::test(start_paused = true)]
async fn a_follower_sees_the_state_of_the_applied_index() {
    let group = Group::new(3);
    let leader = group.leader().await;
    let follower = group.followers().await[0];
    let mut applied = group[follower].applied();
    let last = propose_many(leader, 3).await;
    assert_eq!(timeout(LIMIT, applied.at_least(last)).await, Ok(Some(last)));
    assert_eq!(group.list(follower).contents().len(), 3);

    let mut fresh = group[follower].applied();
    assert_eq!(fresh.current(), last);
    let (changed, next) = tokio::join!(biased; fresh.changed(), propose_many(leader, 1));
    assert_eq!(changed, Some(next), "earlier entries are no change");

    group[follower].shutdown().await;
    assert_eq!(applied.at_least(Index(u64::MAX)).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_panics_is_started_again_after_growing_pauses() {
    let group = Group::new(2);
    let leader = group.leader().await;
    let mut task = Task::spawn(leader, || async { panic!("a mistake") });
    let token = task.started().await;
    for seconds in [1, 2] {
        assert_eq!(task.next().await, Some(Event::Dropped));
        let panicked = tokio::time::Instant::now();
        assert_eq!(task.started().await, token);
        assert_eq!(panicked.elapsed().as_secs(), seconds);
    }
    assert_eq!(task.next().await, Some(Event::Dropped));
    transfer(&group, group.followers().await[0]).await;
    transfer(&group, leader.status().id).await;
    assert!(task.started().await > token);
}
