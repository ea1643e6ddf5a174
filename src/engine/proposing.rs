//! Proposes a run of commands with one request, within the budget of pending bytes, and returns their
//! results together. The commands of sessions also wait for their places in the [window](super::window).

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::Applied;
use slab::Slab;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::engine::batching::WAIT_MAX;
use crate::engine::link::{Link, NoAnswer, Request, answer_of};
use crate::engine::window::Places;
use crate::error::{ProposeError, Refused};

pub(crate) type Proposed<R> = Result<Applied<R>, ProposeError>;

/// Commands that are to become consecutive entries.
pub(crate) struct Run<R> {
    pub(super) commands: Vec<Bytes>,
    /// The time for which the run may still wait for others.
    pub(super) patience: Duration,
    pub(super) caller: RunCaller<R>,
}

/// The caller of a run. The engine keeps it, with its permits and places, until the run has ended.
pub(super) struct RunCaller<R> {
    answer: oneshot::Sender<Vec<Proposed<R>>>,
    _permits: OwnedSemaphorePermit,
    _places: Option<Places>,
}

/// A run that was passed to the engine, or could not be.
struct SentRun<R> {
    len: usize,
    answer: Result<oneshot::Receiver<Vec<Proposed<R>>>, NoAnswer>,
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
        if commands.is_empty() {
            return Vec::new();
        }
        self.send_run(commands, None, patience, deadline).await.results(deadline).await
    }

    /// Proposes commands once, as they get places in the window. Returns the results of the first ones.
    /// The others were not proposed, because they would not have ended by the deadline.
    pub(crate) async fn propose_in_window(
        &self,
        mut commands: Vec<Bytes>,
        patience: Duration,
        deadline: Instant,
    ) -> Vec<Proposed<R>> {
        let free_turn = self.window.turn.try_lock().ok();
        let mut has_waited = free_turn.is_none();
        let turn = match free_turn {
            Some(turn) => Some(turn),
            None => timeout_at(deadline, self.window.turn.lock()).await.ok(),
        };
        let mut runs = Vec::new();
        while turn.is_some()
            && !commands.is_empty()
            && let Some(places) = self.places(commands.len(), &mut has_waited, deadline).await
        {
            let rest = commands.split_off(places.len);
            let first = mem::replace(&mut commands, rest);
            runs.push(self.send_run(first, Some(places), patience, deadline).await);
        }
        drop(turn);
        let mut runs = runs.into_iter();
        let Some(first) = runs.next() else { return Vec::new() };
        let mut results = first.results(deadline).await;
        for run in runs {
            results.extend(run.results(deadline).await);
        }
        results
    }

    /// Waits for up to `wanted` places. Returns `None` if the wait has left too little time.
    async fn places(
        &self,
        wanted: usize,
        has_waited: &mut bool,
        deadline: Instant,
    ) -> Option<Places> {
        loop {
            if *has_waited {
                // The engine would keep the commands beyond their deadline, and their outcome would be unknown.
                let mut leadership = self.leadership();
                let elected = leadership.wait_for(|now| now.leader.is_some());
                timeout_at(deadline, elected).await.ok()??;
                if deadline - Instant::now() <= self.window.time_needed() {
                    return None;
                }
            }
            if let Some(places) = self.window.take(self.clock.now(), wanted) {
                return Some(places);
            }
            *has_waited = true;
            timeout_at(deadline, self.window.has_room.notified()).await.ok()?;
        }
    }

    async fn send_run(
        &self,
        commands: Vec<Bytes>,
        _places: Option<Places>,
        patience: Duration,
        deadline: Instant,
    ) -> SentRun<R> {
        let len = commands.len();
        let answer = async {
            let _permits = self.reserve_bytes(&commands, deadline).await?;
            let request = |answer| {
                let caller = RunCaller { answer, _permits, _places };
                Request::Propose(Run { commands, patience, caller })
            };
            self.submit(request, deadline).await
        };
        SentRun { len, answer: answer.await }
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

impl<R> SentRun<R> {
    async fn results(self, deadline: Instant) -> Vec<Proposed<R>> {
        let results = async { answer_of(self.answer?, deadline).await }.await;
        results.unwrap_or_else(|reason| (0..self.len).map(|_| Err(error_of(&reason))).collect())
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
            if self.0.is_empty() {
                self.0 = Slab::new(); // Most replicas of a host stay idle.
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
