//! Serves the read-only queries of this process and of others, with long polling for a query that
//! waits for a change.
//!
//! A replica does not hold a query for long, because the replica may be partitioned from its group.
//! A query that still waits goes back to its caller, whose next attempt is a new read.
//!
//! The function of a query may compute for long, so it runs on a blocking thread, and not in a task.

mod queue;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kontiki_core::Index;
use kontiki_driver::codec::{CodecError, encode};
use kontiki_driver::protocol::{AnyApp, AnyQuery, Replica, decode_value, encode_value};
use kontiki_driver::{App, Query, View};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout_at};

use super::Node;
use super::host::WaitingReader;
use super::reading::{RETRY_AFTER, ReadPass};
use super::service::Service;
use crate::engine::blocking::Reservation;
use crate::engine::reads::{Consistency, ReadPermit};
use crate::error::query::QueryError;
use crate::error::{ReadError, Retry};
pub(super) use queue::QueryQueue;

/// The longest time for which one attempt waits for a change.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);
/// The name of the query for the reason why a command has panicked. Every replica answers it, for the
/// index of its [stale](Consistency::Stale) read.
pub(crate) const CAUSE_OF_PANIC: &str = "\0cause of panic";

/// One attempt at a query.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct QueryCall {
    pub(crate) name: String,
    pub(crate) argument: Bytes,
    #[serde(with = "ConsistencyOnWire")]
    pub(crate) consistency: Consistency,
    /// The time that the replica has to reach this consistency.
    pub(crate) timeout: Duration,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Consistency")]
enum ConsistencyOnWire {
    Linearizable,
    Lease,
    Stale { at_least: Index },
}

/// The result of an attempt.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Queried {
    Answered(Bytes),
    /// The state has no answer yet.
    Waiting,
    /// This replica cannot be read now, for this reason.
    Failed(String),
    /// The release of this replica cannot answer, for this reason.
    Refused(String),
    /// The group runs the `App` with this name.
    OtherApp(String),
}

/// A query that this replica is evaluating.
#[derive(Clone)]
struct OpenQuery {
    /// The position among the queries of the app.
    query: usize,
    argument: Bytes,
    /// The last change of the state that had no answer.
    seen: Option<Index>,
}

/// The result of a query's job.
enum JobResult {
    Ended(Queried),
    NoAnswerAt(Index),
    /// The state is being changed, or is in doubt.
    Unready,
    LeaseExpired,
}

/// The right to run queries on a thread.
struct Turn<'a> {
    slot: OwnedSemaphorePermit,
    thread: Reservation,
    /// Keeps a busy state machine from locking the state again before the thread does.
    _waiter: WaitingReader<'a>,
    /// The last change of the state.
    changed_at: Index,
}

impl<A: App> Node<A> {
    /// Asks a query, which sees every command that was executed anywhere before this call. It has the
    /// limits and errors of [`Remote::query`](crate::host::Remote::query), so one handler can serve both.
    ///
    /// A [waiting](Query::waiting) query has no timeout. Drop the future to cancel it.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn query<Q, R>(&self, query: Query<A, Q, R>, argument: Q) -> Result<R, QueryError>
    where
        Q: Serialize + DeserializeOwned,
        R: Serialize + DeserializeOwned,
    {
        self.query_with(Consistency::Linearizable, query, argument).await
    }

    /// Asks a query under another [`Consistency`]. A stale one must reach its index within the call
    /// timeout.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn query_with<Q, R>(
        &self,
        consistency: Consistency,
        query: Query<A, Q, R>,
        argument: Q,
    ) -> Result<R, QueryError>
    where
        Q: Serialize + DeserializeOwned,
        R: Serialize + DeserializeOwned,
    {
        let call = QueryCall {
            name: query.name().to_owned(),
            argument: encode_value(&argument).map_err(QueryError::Codec)?.into(),
            consistency,
            timeout: self.service.link.call_timeout,
        };
        let answer = self.service.query_here(call, query.may_wait()).await?;
        decode_value(&answer).map_err(QueryError::Codec)
    }
}

impl Service {
    /// Repeats the attempts at a query of this process until it has an answer.
    async fn query_here(&self, call: QueryCall, may_wait: bool) -> Result<Bytes, QueryError> {
        loop {
            // A stopped node fails at once, and a loop of retries must let other tasks run.
            tokio::task::coop::consume_budget().await;
            match self.attempt_query(&call).await {
                Ok(Queried::Answered(answer)) => return Ok(answer),
                Ok(Queried::Refused(reason)) => {
                    return Err(QueryError::Refused { name: call.name, reason });
                }
                Ok(_) => {}
                Err(ReadError::Stopped) => return Err(QueryError::Stopped),
                Err(error) if !may_wait || error.retry() == Retry::Never => {
                    return Err(QueryError::Unavailable(error.to_string()));
                }
                Err(_) => sleep(RETRY_AFTER).await,
            }
        }
    }

    pub(super) async fn answer_query(&self, call: QueryCall) -> Queried {
        self.attempt_query(&call).await.unwrap_or_else(|it| Queried::Failed(it.to_string()))
    }

    async fn attempt_query(&self, call: &QueryCall) -> Result<Queried, ReadError> {
        if let (CAUSE_OF_PANIC, Consistency::Stale { at_least }) = (&*call.name, call.consistency) {
            let cause = self.look(|replica| replica.cause_of_panic(at_least)).await;
            return Ok(Queried::Answered(encode(&cause).expect("it is plain data")));
        }
        let Some(query) = self.app.find_query(&call.name) else {
            return Ok(Queried::Refused(format!(
                "version {} of the App does not have exactly one query of this name; list it in \
                 App::QUERIES, or upgrade the nodes",
                self.version()
            )));
        };
        match self.run_query(query, call).await {
            // Even a waiting query must end, because no retry can succeed with this index.
            Err(error @ ReadError::UnknownIndex { .. }) => Ok(Queried::Refused(error.to_string())),
            result => result,
        }
    }

    /// Evaluates a query. While it has no answer, evaluates it again after each change, for at most
    /// [`WAIT_MAX`] and until the leadership changes.
    async fn run_query(&self, query: usize, call: &QueryCall) -> Result<Queried, ReadError> {
        let mut applied = *self.link.applied.borrow();
        let mut leadership = self.link.leadership();
        let before = leadership.current();
        let mut open = OpenQuery { query, argument: call.argument.clone(), seen: None };
        let max_wait = call.timeout.min(self.link.call_timeout);
        let deadline = Instant::now() + max_wait;
        self.link.await_index(call.consistency, max_wait).await?;
        if let Some(end) = self.ask(&mut open, call.consistency, deadline).await? {
            return Ok(end);
        }
        let until = Instant::now() + WAIT_MAX;
        loop {
            let changed = tokio::select! {
                biased;
                _ = timeout_at(until, leadership.wait_for(|now| now != before)) => None,
                read = self.link.read(Consistency::Stale { at_least: applied.next() }) => read.ok(),
            };
            let Some(permit) = changed else { return Ok(Queried::Waiting) };
            applied = permit.index;
            match self.ask(&mut open, Consistency::Stale { at_least: applied }, until).await {
                Ok(Some(end)) => return Ok(end),
                Ok(None) => {}
                Err(_) => return Ok(Queried::Waiting),
            }
        }
    }

    /// Runs the function of a query, if it can begin by the deadline. Once it runs, it may take any time,
    /// because another replica would only repeat the work. `None` if the state has no answer yet.
    async fn ask(
        &self,
        open: &mut OpenQuery,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Option<Queried>, ReadError> {
        let late = |_| ReadError::TimedOut;
        let mut pass = timeout_at(deadline, self.admit_read(consistency)).await.map_err(late)??;
        loop {
            match self.run_on_thread(open, &pass, deadline).await? {
                JobResult::Ended(end) => return Ok(Some(end)),
                JobResult::NoAnswerAt(changed_at) => {
                    open.seen = Some(changed_at);
                    return Ok(None);
                }
                JobResult::Unready if Instant::now() >= deadline => {
                    return Err(ReadError::TimedOut);
                }
                JobResult::Unready => {}
                JobResult::LeaseExpired => {
                    let confirming = self.admit_read(Consistency::Linearizable);
                    pass = timeout_at(deadline, confirming).await.map_err(late)??;
                }
            }
        }
    }

    /// Makes one attempt at a query, on a thread of its own or on that of another query.
    async fn run_on_thread(
        &self,
        open: &OpenQuery,
        pass: &ReadPass,
        deadline: Instant,
    ) -> Result<JobResult, ReadError> {
        let (sender, mut result) = oneshot::channel();
        let attempt = self.job_of(open.clone(), pass);
        let platform = self.link.platform.clone();
        let queued = self.queries.push(Box::new(move || {
            let result = attempt();
            let is_unready = matches!(result, JobResult::Unready);
            // The caller may have cancelled the query.
            platform.report(move || drop(sender.send(result)));
            if is_unready { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }));
        let turn = tokio::select! {
            biased;
            result = &mut result => return result.map_err(|_| ReadError::Stopped),
            turn = timeout_at(deadline, self.wait_for_turn(pass.at_least, deadline)) => turn,
        };
        let Some(job) = queued.take() else {
            drop(turn);
            return result.await.map_err(|_| ReadError::Stopped);
        };
        let Turn { slot, thread, _waiter, changed_at } =
            turn.map_err(|_| ReadError::TimedOut)??;
        if open.seen == Some(changed_at) {
            return Ok(JobResult::NoAnswerAt(changed_at));
        }
        let queue = Arc::clone(&self.queries);
        let clock = self.link.clock;
        let work = move || {
            queue.run(job, clock.for_work());
            drop(slot);
        };
        thread.spawn(work);
        result.await.map_err(|_| ReadError::Stopped)
    }

    /// Waits for the state and for a thread. All groups share the threads, so a query waits for its state without
    /// one, and for a thread without holding up its commands.
    async fn wait_for_turn(
        &self,
        at_least: Option<Index>,
        deadline: Instant,
    ) -> Result<Turn<'_>, ReadError> {
        // One confirmed read releases many queries. The first thread finds all of them if they queue before it starts.
        yield_now().await;
        let slot = self.queries.slot().await;
        let mut waiter = self.host.register();
        let changed_at = self.look_through_gate(at_least, deadline, Replica::changed_at).await?;
        let thread = match self.link.locking.reserve().now_or_never() {
            Some(thread) => thread,
            None => {
                drop(waiter);
                let thread = self.link.locking.reserve().await;
                waiter = self.host.register();
                thread
            }
        };
        Ok(Turn { slot, thread, _waiter: waiter, changed_at })
    }

    /// Returns the attempt at a query that a thread makes.
    fn job_of(&self, open: OpenQuery, pass: &ReadPass) -> impl FnOnce() -> JobResult + use<> {
        let OpenQuery { query, argument, seen } = open;
        let ReadPass { permit, at_least, .. } = *pass;
        let view = self.view.clone();
        let app = self.app;
        let time = self.link.time.clone();
        let clock = self.link.clock;
        let answer = move |replica: &Replica<dyn AnyApp>| {
            if seen == Some(replica.changed_at()) {
                return Ok(None);
            }
            let now = time.estimate(clock.now(), replica.clocks());
            app.answer(query, replica.state(), now, &argument)
        };
        move || try_query(&view, permit, at_least, answer)
    }
}

/// Runs the function of a query on the calling thread, unless the state is locked or in doubt, or
/// the lease has expired.
fn try_query(
    view: &View<dyn AnyApp>,
    permit: ReadPermit,
    at_least: Option<Index>,
    answer: impl FnOnce(&Replica<dyn AnyApp>) -> Result<Option<Vec<u8>>, CodecError>,
) -> JobResult {
    let attempt = |replica: &Replica<dyn AnyApp>| {
        // The state cannot change while it is locked, so a lease need not outlast the query.
        if !permit.still_valid() {
            return JobResult::LeaseExpired;
        }
        let Ok(replica) = replica.for_read(at_least) else { return JobResult::Unready };
        match replica.guarded(answer) {
            Ok(Ok(Some(answer))) => JobResult::Ended(Queried::Answered(answer.into())),
            Ok(Ok(None)) => JobResult::NoAnswerAt(replica.changed_at()),
            Ok(Err(reason)) => JobResult::Ended(Queried::Refused(reason.to_string())),
            Err(_) => JobResult::Unready, // The tables have failed, which the next look reports.
        }
    };
    view.try_look(attempt).unwrap_or(JobResult::Unready)
}
