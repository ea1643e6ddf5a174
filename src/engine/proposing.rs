//! Proposes a run of commands with one request, within the budget of pending bytes, and returns their
//! results together.

use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::Applied;
use slab::Slab;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::engine::batching::WAIT_MAX;
use crate::engine::link::{Link, NoAnswer, Request};
use crate::error::{ProposeError, Refused};

pub(crate) type Proposed<R> = Result<Applied<R>, ProposeError>;

/// Commands that are to become consecutive entries.
pub(crate) struct Run<R> {
    pub(super) commands: Vec<Bytes>,
    /// The time for which the run may still wait for others.
    pub(super) patience: Duration,
    pub(super) caller: RunCaller<R>,
}

/// The caller of a run. It holds the permits for the run's bytes.
pub(super) struct RunCaller<R> {
    answer: oneshot::Sender<Vec<Proposed<R>>>,
    _permits: OwnedSemaphorePermit,
}

/// The runs of a replica in which some command has no result yet.
pub(super) struct OpenRuns<R>(Slab<OpenRun<R>>);

struct OpenRun<R> {
    results: Vec<Proposed<R>>,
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
        let mut results = self.propose_run(vec![command], WAIT_MAX, self.deadline()).await;
        results.pop().expect("each command has a result").map_err(|error| self.explain(error))
    }

    /// Proposes commands once. Returns their results in the same order.
    pub(crate) async fn propose_run(
        &self,
        commands: Vec<Bytes>,
        patience: Duration,
        deadline: Instant,
    ) -> Vec<Proposed<R>> {
        let count = commands.len();
        if count == 0 {
            return Vec::new();
        }
        let results = async {
            let _permits = self.reserve_bytes(&commands, deadline).await?;
            let request = |answer| {
                Request::Propose(Run { commands, patience, caller: RunCaller { answer, _permits } })
            };
            self.ask(request, deadline).await
        };
        results.await.unwrap_or_else(|reason| (0..count).map(|_| Err(error_of(&reason))).collect())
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
        Self(Slab::new())
    }

    /// Adds a run of so many commands. Pass each seat to [`answer`](Self::answer).
    pub(super) fn add(
        &mut self,
        caller: RunCaller<R>,
        count: usize,
    ) -> impl Iterator<Item = Seat> + use<R> {
        let results = (0..count).map(|_| Err(ProposeError::Unknown)).collect();
        // The mailbox and the driver limit the number of runs.
        let run = self.0.insert(OpenRun { results, missing: count, caller }) as u32;
        (0..count as u32).map(move |position| Seat { run, position })
    }

    /// Notes the result of a command. The last one of a run wakes its caller.
    #[inline]
    pub(super) fn answer(&mut self, seat: Seat, result: Proposed<R>) {
        let run = &mut self.0[seat.run as usize];
        run.results[seat.position as usize] = result;
        run.missing -= 1;
        if run.missing == 0 {
            let OpenRun { results, caller, .. } = self.0.remove(seat.run as usize);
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
