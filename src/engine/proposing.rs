//! Proposes one command or many, within the budget of pending bytes, and returns their results.

use std::convert::Infallible;
use std::mem;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kontiki_driver::Applied;
use tokio::sync::{OwnedSemaphorePermit, TryAcquireError, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::engine::link::{Link, NoAnswer, Request};
use crate::error::{ProposeError, Refused};
use crate::sync::lock;

type Proposed<R> = Result<Applied<R>, ProposeError>;

/// The caller of a command. It holds the permits for the command's bytes.
pub(crate) enum ProposeCaller<R> {
    Alone { answer: oneshot::Sender<Proposed<R>>, _permits: OwnedSemaphorePermit },
    InBatch { batch: Arc<BatchCaller<R>>, position: usize },
}

/// The caller of many commands. It wakes up once, when the last of them has ended.
pub(crate) struct BatchCaller<R> {
    results: Arc<Mutex<Vec<Option<Proposed<R>>>>>,
    _permits: OwnedSemaphorePermit,
    _ended: oneshot::Sender<Infallible>,
}

impl<R: Send + 'static> Link<R> {
    pub(crate) async fn propose(&self, command: Bytes) -> Result<Applied<R>, ProposeError> {
        self.propose_until(command, self.deadline()).await.map_err(|error| self.explain(error))
    }

    pub(crate) async fn propose_until(
        &self,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Applied<R>, ProposeError> {
        if command.len() > self.entry_bytes_max {
            return Err(ProposeError::Refused(Refused::TooLarge));
        }
        let permits = self.reserve_bytes(command.len(), deadline).await?;
        let ask =
            |answer| Request::Propose(command, ProposeCaller::Alone { answer, _permits: permits });
        self.ask(ask, deadline).await.unwrap_or_else(|reason| Err(error_of(&reason)))
    }

    async fn reserve_bytes(
        &self,
        bytes: usize,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, ProposeError> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        match Arc::clone(&self.budget).try_acquire_many_owned(bytes) {
            Ok(permits) => Ok(permits),
            Err(TryAcquireError::Closed) => Err(ProposeError::Stopped),
            Err(TryAcquireError::NoPermits) => {
                let permits = Arc::clone(&self.budget).acquire_many_owned(bytes);
                let permits = timeout_at(deadline, permits).await;
                let permits = permits.map_err(|_| ProposeError::Refused(Refused::Overloaded))?;
                permits.map_err(|_| ProposeError::Stopped)
            }
        }
    }

    /// Proposes commands with one request and one timer. Returns `None`, and proposes none, if one is
    /// too large or if their bytes would have to wait.
    pub(crate) async fn try_propose_many(
        &self,
        commands: Vec<Bytes>,
        deadline: Instant,
    ) -> Option<impl Iterator<Item = Proposed<R>> + use<R>> {
        let sizes =
            commands.iter().map(|it| Some(it.len()).filter(|len| *len <= self.entry_bytes_max));
        let bytes = sizes.sum::<Option<usize>>()?.try_into().ok()?;
        let _permits = Arc::clone(&self.budget).try_acquire_many_owned(bytes).ok()?;
        let results = Arc::new(Mutex::new(commands.iter().map(|_| None).collect()));
        let ask = |_ended| {
            Request::ProposeMany(
                commands,
                BatchCaller { results: Arc::clone(&results), _permits, _ended },
            )
        };
        let Err(reason) = self.ask(ask, deadline).await;
        let results = mem::take(&mut *lock(&results));
        Some(
            results.into_iter().map(move |result| result.unwrap_or_else(|| Err(error_of(&reason)))),
        )
    }
}

impl<R> ProposeCaller<R> {
    /// Passes the result to the caller, unless that has stopped waiting.
    pub(super) fn answer(self, result: Proposed<R>) {
        match self {
            Self::Alone { answer, .. } => drop(answer.send(result)),
            Self::InBatch { batch, position } => {
                if let Some(place) = lock(&batch.results).get_mut(position) {
                    *place = Some(result);
                }
            }
        }
    }
}

impl<R> BatchCaller<R> {
    /// Returns the caller of each command, or none if the call has timed out.
    pub(super) fn parts(self) -> impl Iterator<Item = ProposeCaller<R>> {
        let count = lock(&self.results).len();
        let batch = Arc::new(self);
        (0..count)
            .map(move |position| ProposeCaller::InBatch { batch: Arc::clone(&batch), position })
    }
}

fn error_of(reason: &NoAnswer) -> ProposeError {
    match reason {
        NoAnswer::NotSent => ProposeError::Refused(Refused::Overloaded),
        NoAnswer::Stopped => ProposeError::Stopped,
        NoAnswer::Dropped | NoAnswer::TimedOut => ProposeError::Unknown,
    }
}
