//! Loads whose commands and reads take time: a steady flow of calls, and the slow work beside it.

use std::fmt;
use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use kontiki::host::{MachineNode, Remote};
use kontiki::{Consistency, ExecuteError, Node};
use kontiki_platform::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::plan::SECOND;
use super::service::worker::{Worker, WorkerMachine};

pub(super) const MILLI: Duration = Duration::from_millis(1);

/// A way into a group of workers.
#[derive(Clone)]
pub(super) enum Entrance {
    Node(Node<Worker>),
    Remote(Remote<Worker>),
    Session(MachineNode<WorkerMachine>),
    /// Proposals without a session, which no admission control sees.
    Bare(MachineNode<WorkerMachine>),
}

/// Calls at a fixed rate, as a server makes them for its requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Calls {
    pub(super) per_second: u32,
    /// The time that `apply` takes for each.
    pub(super) each: Duration,
    /// The time after which each caller gives up.
    pub(super) patience: Duration,
    /// The length of the load.
    pub(super) time: Duration,
}

/// Slow work on the members of a group.
#[derive(Clone, Copy, Debug)]
pub(super) enum Background {
    Nothing,
    /// Concurrent streams of commands on the member at this position.
    Import {
        at: usize,
        streams: usize,
        each: Duration,
    },
    /// One command after the other on each of the first members.
    Loops {
        members: usize,
        each: Duration,
    },
    /// One read after the other on the first member, which must run a state machine.
    Reads(Duration),
}

/// The outcomes of the calls whose callers have waited.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) answered: usize,
    pub(super) failures: Vec<ExecuteError>,
}

impl Entrance {
    /// Executes a command that takes this time.
    pub(super) async fn execute(&self, time: Duration) -> Result<(), ExecuteError> {
        match self {
            Self::Node(node) => node.execute(time).await,
            Self::Remote(remote) => remote.execute(time).await,
            Self::Session(node) => node.execute(WorkerMachine::command(time)).await.map(drop),
            Self::Bare(node) => {
                let proposed = node.propose(WorkerMachine::command(time)).await;
                proposed.map(drop).map_err(|_| ExecuteError::Unknown)
            }
        }
    }

    /// Holds the state for this time.
    async fn scan(&self, time: Duration) {
        let (Self::Session(node) | Self::Bare(node)) = self else {
            unreachable!("only a state machine can wait for a reader in virtual time");
        };
        drop(node.reader(Consistency::Linearizable).await.map(|worker| worker.hold(time)));
        sleep(time).await;
    }

    async fn import(&self, each: Duration) {
        let Self::Node(node) = self else { unreachable!("only an app has streams") };
        let mut outcomes = node.execute_stream(stream::repeat(each));
        while let Some(outcome) = outcomes.next().await {
            outcome.expect("the import has its share of a healthy group");
        }
    }
}

impl Calls {
    /// Returns a load of twelve seconds, whose callers wait.
    pub(super) fn steady(per_second: u32, each: Duration) -> Self {
        Self { per_second, each, patience: Duration::MAX, time: 12 * SECOND }
    }

    /// Makes the calls through each entrance in turn, and waits for their outcomes.
    pub(super) async fn offer(self, entrances: &[Entrance]) -> Tally {
        let began = Instant::now();
        let mut calls = JoinSet::new();
        let times = (0..).map(|number| SECOND * number / self.per_second);
        for (at, entrance) in times.take_while(|at| *at < self.time).zip(entrances.iter().cycle()) {
            sleep_until(began + at).await;
            let entrance = entrance.clone();
            calls.spawn(async move { timeout(self.patience, entrance.execute(self.each)).await });
        }
        let mut tally = Tally::default();
        while let Some(ended) = calls.join_next().await {
            match ended.expect("a panic ends the run") {
                Ok(Ok(())) => tally.answered += 1,
                Ok(Err(failure)) => tally.failures.push(failure),
                Err(_) => {} // The caller has given up.
            }
        }
        tally
    }
}

impl Background {
    /// Works for ever.
    async fn work(self, all: &[Entrance]) {
        match self {
            Self::Nothing => pending().await,
            Self::Import { at, streams, each } => {
                join_all((0..streams).map(|_| all[at].import(each))).await;
            }
            Self::Loops { members, each } => {
                let looping = all[..members].iter().map(async |member| {
                    loop {
                        drop(member.execute(each).await);
                    }
                });
                join_all(looping).await;
            }
            Self::Reads(time) => loop {
                all[0].scan(time).await;
            },
        }
    }
}

impl Tally {
    pub(super) fn count(&self, failure: &ExecuteError) -> usize {
        self.failures.iter().filter(|other| *other == failure).count()
    }

    pub(super) fn assert_no_failure(&self) {
        let Some(first) = self.failures.first() else { return };
        panic!(
            "{} calls fail and {} succeed, although apply has time for all; the first gets {first:?}",
            self.failures.len(),
            self.answered
        );
    }
}

impl fmt::Debug for Entrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node(_) => "a node",
            Self::Remote(_) => "a remote",
            Self::Session(_) => "a session",
            Self::Bare(_) => "bare proposals",
        })
    }
}

/// Awaits a load while the members of its group do slow work.
pub(super) async fn beside<T>(
    background: Background,
    members: &[Entrance],
    load: impl Future<Output = T>,
) -> T {
    tokio::select! {
        biased;
        () = background.work(members) => unreachable!("the work has no end"),
        output = load => output,
    }
}
