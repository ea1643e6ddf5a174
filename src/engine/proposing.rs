//! Batched proposals with backpressure: proposes a *run* (commands that are to become consecutive
//! entries) with one request, and returns their results together.
//!
//! A run first reserves its size in the budget of pending bytes, and the engine keeps that
//! reservation until every command has a result. A run that is larger than the whole budget passes
//! alone. If the deadline passes before the run is sent, its commands are refused as overloaded. If
//! it passes afterwards, their outcomes are unknown.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::Applied;
use kontiki_driver::sessions::queue::{ApplyTimes, CommandTime, Proposal};
use slab::Slab;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::engine::link::{Link, NoAnswer, Request, answer_of};
use crate::error::{ProposeError, Refused};

pub(crate) type Proposed<R> = Result<Applied<R>, ProposeError>;

/// A proposal on its way to the engine, which keeps it, with its permits, until each entry has a result.
pub(crate) struct Run<R> {
    pub(super) proposal: Proposal,
    answer: oneshot::Sender<RunResults<R>>,
    _permits: [OwnedSemaphorePermit; 2],
}

/// Lets a node that leaves wait for its runs in flight, and hold new ones back. Each run has one
/// permit. The budget of bytes cannot serve, because the groups of a host share it.
pub(crate) struct ProposalGate(Arc<Semaphore>);

pub(crate) struct RunResults<R> {
    pub(crate) results: Vec<Proposed<R>>,
    pub(crate) times: ApplyTimes,
}

/// The runs of a replica in which some command has no result yet.
pub(super) struct OpenRuns<R> {
    runs: Slab<OpenRun<R>>,
    /// The number of commands in the relayed runs.
    pub(super) relayed: usize,
    /// The number of commands in the runs that name a longest backlog, and the time that such commands take.
    pub(super) sheddable: usize,
    sheddable_time: CommandTime,
    /// The last time at which such a command was executed.
    measured_at: Option<kontiki_core::Instant>,
}

struct OpenRun<R> {
    results: RunResults<R>,
    missing: usize,
    /// The time for which its last command has waited after the commit.
    wait: Duration,
    /// The number of its commands that were executed, the time that all have taken, and that of the slowest.
    executed: usize,
    work: Duration,
    slowest: Duration,
    run: Run<R>,
}

/// The place of a command in the [`OpenRuns`].
pub(crate) struct Seat {
    run: u32,
    position: u32,
}

impl<R: Send + 'static> Link<R> {
    pub(crate) async fn propose(&self, command: Bytes) -> Proposed<R> {
        let mut run = self.propose_run(Proposal::of_entries(vec![command]), self.deadline()).await;
        run.results.pop().expect("each command has a result").map_err(|error| self.explain(error))
    }

    /// Proposes entries once. Returns their results in the same order.
    pub(crate) async fn propose_run(&self, proposal: Proposal, deadline: Instant) -> RunResults<R> {
        let len = proposal.entries.len();
        let proposing = async {
            let passage = acquire(&self.proposals.0, 1, deadline).await?;
            let _permits = [passage, self.reserve_bytes(&proposal.entries, deadline).await?];
            let request = |answer| Request::Propose(Run { proposal, answer, _permits });
            answer_of(self.submit(request, deadline).await?, deadline).await
        };
        let answer = if len == 0 { Err(NoAnswer::NotSent) } else { proposing.await };
        answer.unwrap_or_else(|reason| RunResults::of_failure(len, &reason))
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
        acquire(&self.budget, bytes, deadline).await
    }
}

async fn acquire(
    semaphore: &Arc<Semaphore>,
    count: u32,
    deadline: Instant,
) -> Result<OwnedSemaphorePermit, NoAnswer> {
    if let Ok(permits) = semaphore.clone().try_acquire_many_owned(count) {
        return Ok(permits);
    }
    let permits = timeout_at(deadline, semaphore.clone().acquire_many_owned(count)).await;
    permits.map_err(|_| NoAnswer::NotSent)?.map_err(|_| NoAnswer::Stopped)
}

impl ProposalGate {
    const PERMITS: u32 = 1 << 28;

    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(Self::PERMITS as usize)))
    }

    /// Waits until no run is in flight. New runs wait from the first poll until the future and its
    /// result are dropped.
    pub(super) async fn drain(&self) -> Option<SemaphorePermit<'_>> {
        self.0.acquire_many(Self::PERMITS).await.ok()
    }

    /// Refuses the runs that wait, and all later ones, as those of a stopped node.
    pub(super) fn close(&self) {
        self.0.close();
    }
}

impl<R> OpenRuns<R> {
    pub(super) fn new() -> Self {
        Self {
            runs: Slab::new(),
            relayed: 0,
            sheddable: 0,
            sheddable_time: CommandTime::default(),
            measured_at: None,
        }
    }

    /// Returns the time of the pending commands that could have been shed, if such commands were measured within
    /// `age_max`.
    pub(super) fn sheddable_work(
        &self,
        now: kontiki_core::Instant,
        age_max: Duration,
    ) -> Option<Duration> {
        let is_recent = now.since(self.measured_at?) <= age_max;
        is_recent.then(|| self.sheddable_time.of(self.sheddable as u64))
    }

    /// Adds a run, and returns its entries. Pass each seat to [`answer`](Self::answer).
    pub(super) fn add(&mut self, mut run: Run<R>) -> impl Iterator<Item = (Seat, Bytes)> + use<R> {
        let entries = std::mem::take(&mut run.proposal.entries);
        let missing = entries.len();
        let results = RunResults::of_failure(missing, &NoAnswer::Dropped);
        self.relayed += if run.proposal.is_relayed { missing } else { 0 };
        self.sheddable += if run.proposal.is_sheddable() { missing } else { 0 };
        // The mailbox and the driver limit the number of runs.
        let [wait, work, slowest] = [Duration::ZERO; 3];
        let open = OpenRun { results, missing, wait, executed: 0, work, slowest, run };
        let run = self.runs.insert(open) as u32;
        (0..).map(move |position| Seat { run, position }).zip(entries)
    }

    /// Notes the times of a command that was applied, before its result. `work` is missing for a repetition.
    #[inline]
    pub(super) fn charge(
        &mut self,
        now: kontiki_core::Instant,
        seat: &Seat,
        wait: Duration,
        work: Option<Duration>,
    ) {
        let run = &mut self.runs[seat.run as usize];
        run.wait = wait;
        let Some(work) = work else { return };
        if run.run.proposal.is_sheddable() {
            self.measured_at = Some(now);
        }
        run.executed += 1;
        run.work += work;
        run.slowest = run.slowest.max(work);
    }

    /// Notes the result of a command. The last one of a run wakes its caller.
    #[inline]
    pub(super) fn answer(&mut self, seat: Seat, result: Proposed<R>) {
        let OpenRun { results: run, missing, .. } = &mut self.runs[seat.run as usize];
        run.results[seat.position as usize] = result;
        *missing -= 1;
        if *missing == 0 {
            let OpenRun { mut results, wait, executed, work, slowest, run, .. } =
                self.runs.remove(seat.run as usize);
            results.times = ApplyTimes::new(wait, work).with_slowest(slowest);
            let len = results.results.len();
            self.relayed -= if run.proposal.is_relayed { len } else { 0 };
            if run.proposal.is_sheddable() {
                if executed > 0 {
                    self.sheddable_time.record(work, executed, self.sheddable);
                }
                self.sheddable -= len;
            }
            if self.runs.is_empty() {
                self.runs = Slab::new(); // Most replicas of a host stay idle.
            }
            drop(run.answer.send(results)); // Ignore the error: the caller has stopped waiting.
        }
    }
}

impl<R> RunResults<R> {
    fn of_failure(len: usize, reason: &NoAnswer) -> Self {
        let error = || match reason {
            NoAnswer::NotSent => ProposeError::Refused(Refused::Overloaded),
            NoAnswer::Stopped => ProposeError::Stopped,
            NoAnswer::Dropped | NoAnswer::TimedOut => ProposeError::Unknown,
        };
        Self { results: (0..len).map(|_| Err(error())).collect(), times: ApplyTimes::default() }
    }
}
