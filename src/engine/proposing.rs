//! Batched proposals with backpressure: proposes a *run* (commands that are to become consecutive
//! entries) with one request, and returns their results together.
//!
//! A run first reserves its size in the budget of pending bytes, and the engine keeps that
//! reservation until every command has a result. A run that is larger than the whole budget passes
//! alone. If the deadline passes before the run is sent, its commands are refused as overloaded. If
//! it passes afterwards, their outcomes are unknown.

use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::Applied;
use kontiki_driver::sessions::client::queue::ApplyTimes;
use slab::Slab;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::engine::link::{Link, NoAnswer, Request, answer_of};
use crate::error::{ProposeError, Refused};
use kontiki_driver::sessions::linger::LINGER_MAX;

pub(crate) type Proposed<R> = Result<Applied<R>, ProposeError>;

/// Commands that are to become consecutive entries.
pub(crate) struct Run<R> {
    pub(super) commands: Vec<Bytes>,
    /// The time for which the run may still wait for a group commit.
    pub(super) linger: Duration,
    pub(super) caller: RunCaller<R>,
}

/// The caller of a run. The engine keeps it, with its permits, until the run has ended.
pub(super) struct RunCaller<R> {
    answer: oneshot::Sender<RunResults<R>>,
    /// True for the commands of a session in another process.
    pub(super) is_relayed: bool,
    _permits: OwnedSemaphorePermit,
}

pub(crate) struct RunResults<R> {
    pub(crate) results: Vec<Proposed<R>>,
    /// The times of the last command.
    pub(crate) times: ApplyTimes,
}

/// The runs of a replica in which some command has no result yet.
pub(super) struct OpenRuns<R> {
    runs: Slab<OpenRun<R>>,
    /// The number of commands in the relayed runs.
    pub(super) relayed: usize,
}

struct OpenRun<R> {
    results: RunResults<R>,
    missing: usize,
    caller: RunCaller<R>,
}

/// The place of a command in the [`OpenRuns`].
pub(crate) struct Seat {
    run: u32,
    position: u32,
}

impl<R: Send + 'static> Link<R> {
    pub(crate) async fn propose(&self, command: Bytes) -> Proposed<R> {
        let mut run = self.propose_run(vec![command], false, LINGER_MAX, self.deadline()).await;
        run.results.pop().expect("each command has a result").map_err(|error| self.explain(error))
    }

    /// Proposes commands once. Returns their results in the same order.
    pub(crate) async fn propose_run(
        &self,
        commands: Vec<Bytes>,
        is_relayed: bool,
        linger: Duration,
        deadline: Instant,
    ) -> RunResults<R> {
        let len = commands.len();
        let proposing = async {
            let _permits = self.reserve_bytes(&commands, deadline).await?;
            let request = |answer| {
                let caller = RunCaller { answer, is_relayed, _permits };
                Request::Propose(Run { commands, linger, caller })
            };
            answer_of(self.submit(request, deadline).await?, deadline).await
        };
        let failed = |reason| RunResults {
            results: (0..len).map(|_| Err(error_of(&reason))).collect(),
            times: ApplyTimes::default(),
        };
        if len == 0 { failed(NoAnswer::NotSent) } else { proposing.await.unwrap_or_else(failed) }
    }

    /// Waits for a leader if the engine would otherwise keep a proposal beyond this deadline, which would
    /// leave its outcome unknown. Returns false if there is no leader in time.
    pub(crate) async fn can_answer_by(&self, deadline: Instant) -> bool {
        let leader_wait = self.call_timeout.saturating_sub(self.election_timeout);
        if deadline - Instant::now() >= leader_wait || self.leadership.borrow().leader.is_some() {
            return true;
        }
        self.requests.wake(); // A replica with a caller does not wait for its turn to wake.
        let mut leadership = self.leadership();
        let elected = leadership.wait_for(|now| now.leader.is_some());
        matches!(timeout_at(deadline, elected).await, Ok(Some(_)))
    }

    /// A run above the whole budget passes alone. A command that is too large is never pending.
    async fn reserve_bytes(
        &self,
        commands: &[Bytes],
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, NoAnswer> {
        let sizes = commands.iter().map(Bytes::len).filter(|len| *len <= self.entry_bytes_max);
        let bytes = u32::try_from(sizes.sum::<usize>().min(self.budget_bytes)).unwrap_or(u32::MAX);
        if let Ok(permits) = self.budget.clone().try_acquire_many_owned(bytes) {
            return Ok(permits);
        }
        let permits = timeout_at(deadline, self.budget.clone().acquire_many_owned(bytes)).await;
        permits.map_err(|_| NoAnswer::NotSent)?.map_err(|_| NoAnswer::Stopped)
    }
}

impl<R> OpenRuns<R> {
    pub(super) fn new() -> Self {
        Self { runs: Slab::new(), relayed: 0 }
    }

    /// Adds a run of so many commands. Pass each seat to [`answer`](Self::answer).
    pub(super) fn add(
        &mut self,
        caller: RunCaller<R>,
        count: usize,
    ) -> impl Iterator<Item = Seat> + use<R> {
        let results = (0..count).map(|_| Err(ProposeError::Unknown)).collect();
        let results = RunResults { results, times: ApplyTimes::default() };
        self.relayed += if caller.is_relayed { count } else { 0 };
        // The mailbox and the driver limit the number of runs.
        let run = self.runs.insert(OpenRun { results, missing: count, caller }) as u32;
        (0..count as u32).map(move |position| Seat { run, position })
    }

    /// Notes the result of a command. The last one of a run wakes its caller.
    #[inline]
    pub(super) fn answer(&mut self, seat: Seat, result: Proposed<R>, times: ApplyTimes) {
        let OpenRun { results: run, missing, .. } = &mut self.runs[seat.run as usize];
        run.results[seat.position as usize] = result;
        run.times = times;
        *missing -= 1;
        if *missing == 0 {
            let OpenRun { results, caller, .. } = self.runs.remove(seat.run as usize);
            self.relayed -= if caller.is_relayed { results.results.len() } else { 0 };
            if self.runs.is_empty() {
                self.runs = Slab::new(); // Most replicas of a host stay idle.
            }
            drop(caller.answer.send(results)); // Ignore the error: the caller has stopped waiting.
        }
    }
}

fn error_of(reason: &NoAnswer) -> ProposeError {
    match reason {
        NoAnswer::NotSent => ProposeError::Refused(Refused::Overloaded),
        NoAnswer::Stopped => ProposeError::Stopped,
        NoAnswer::Dropped | NoAnswer::TimedOut => ProposeError::Unknown,
    }
}
