//! The way from a session to its group: through the replica of this node, or through other hosts.

use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::sessions::Answer;
use kontiki_driver::sessions::client::{Failure, NoAnswer};
use kontiki_platform::Boxed;
use tokio::time::Instant;

use crate::engine::link::Link;
use crate::error::{ExecuteError, NotExecuted, ProposeError, Refused};
use crate::status::Status;
use crate::sync::lock;

/// The way on which the entries of a session reach its group.
pub(crate) trait Route: Send + Sync {
    /// Returns the time on this node.
    fn now(&self) -> kontiki_core::Instant;

    /// Returns the replicated clock of the host's root, which all of its groups follow.
    fn root_clock_ms(&self) -> Option<u64>;

    /// Runs a task beside the node or the connections, on whichever runtime the caller is.
    fn spawn(&self, task: Boxed<'static, ()>);

    /// Proposes entries once, and returns a result for each. They may wait for other entries for the
    /// time of `patience`.
    fn propose(
        &self,
        entries: Vec<Bytes>,
        patience: Duration,
        deadline: Instant,
    ) -> Boxed<'_, Vec<Result<Answer, Unanswered>>>;

    /// Returns the error for the caller of a command that has ended in this way.
    fn error_of(&self, failure: Unanswered) -> ExecuteError;
}

/// The reason why an entry has no answer.
#[derive(Clone, Debug)]
pub(crate) struct Unanswered {
    pub(crate) kind: NoAnswer,
    /// The exact reason, if another process has given one.
    pub(crate) refusal: Option<Box<NotExecuted>>,
}

impl Unanswered {
    /// Returns the error for the caller. `delay` says why the command has waited behind others.
    pub(crate) fn into_error(self, delay: impl FnOnce() -> NotExecuted) -> ExecuteError {
        ExecuteError::NotExecuted(match (self.kind, self.refusal) {
            (NoAnswer::Unknown, _) => return ExecuteError::Unknown,
            (_, Some(refusal)) => *refusal,
            (NoAnswer::NoLeader | NoAnswer::LeaderChanged, None) => NotExecuted::Unavailable,
            (NoAnswer::Overloaded, None) => delay(),
            (NoAnswer::TooLarge, None) => NotExecuted::TooLarge,
            (NoAnswer::Stopped, None) => NotExecuted::Stopped,
        })
    }
}

impl From<NoAnswer> for Unanswered {
    fn from(kind: NoAnswer) -> Self {
        Self { kind, refusal: None }
    }
}

impl Failure for Unanswered {
    fn kind(&self) -> NoAnswer {
        self.kind
    }
}

impl Link<Answer> {
    /// Returns the reason why a call has waited behind others until it timed out. Calls also pile up
    /// while there is no leader, or during a replay, and that is not overload.
    pub(crate) fn delay(&self) -> NotExecuted {
        let Status { applied, committed, leadership, replay_target, .. } = *lock(&self.status);
        match leadership.leader {
            Some(_) if replay_target.is_some() => NotExecuted::Behind { applied, committed },
            Some(_) => NotExecuted::Overloaded,
            None => NotExecuted::Unavailable,
        }
    }
}

impl Route for Link<Answer> {
    fn now(&self) -> kontiki_core::Instant {
        self.clock.now()
    }

    fn root_clock_ms(&self) -> Option<u64> {
        self.host.get()?.clock_ms()
    }

    fn spawn(&self, task: Boxed<'static, ()>) {
        let _runtime = self.runtime.enter();
        self.platform.spawn(task);
    }

    fn propose(
        &self,
        entries: Vec<Bytes>,
        patience: Duration,
        deadline: Instant,
    ) -> Boxed<'_, Vec<Result<Answer, Unanswered>>> {
        Box::pin(async move {
            let results = self.propose_run(entries, patience, deadline).await.into_iter();
            let answers = results.map(|result| match result {
                Ok(applied) => Ok(applied.response),
                Err(error) => Err(no_answer(&error).into()),
            });
            answers.collect()
        })
    }

    fn error_of(&self, failure: Unanswered) -> ExecuteError {
        self.explain(failure.into_error(|| self.delay()))
    }
}

fn no_answer(error: &ProposeError) -> NoAnswer {
    match error {
        ProposeError::Unknown => NoAnswer::Unknown,
        ProposeError::NotLeader { .. } => NoAnswer::NoLeader,
        ProposeError::Refused(Refused::Superseded | Refused::Transferring) => {
            NoAnswer::LeaderChanged
        }
        ProposeError::Refused(Refused::Overloaded) => NoAnswer::Overloaded,
        ProposeError::Refused(Refused::TooLarge) => NoAnswer::TooLarge,
        ProposeError::Stopped | ProposeError::ReplicaDown(_) => NoAnswer::Stopped,
    }
}
