//! The way from a session to its group: through the replica of this node, or through other hosts.

use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::sessions::Answer;
use kontiki_driver::sessions::client::{Failure, NoAnswer, Retry};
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
pub(crate) enum Unanswered {
    Failed(NoAnswer),
    /// The command was not executed, and another attempt would not change that.
    Refused(Box<NotExecuted>),
    /// The command was not executed yet. This is the reason if no later attempt succeeds.
    Postponed(Box<NotExecuted>),
}

#[cfg_attr(not(all(feature = "wal", feature = "grpc-plaintext")), allow(dead_code))]
impl Unanswered {
    pub(crate) fn refused(reason: NotExecuted) -> Self {
        Self::Refused(Box::new(reason))
    }

    pub(crate) fn postponed(reason: NotExecuted) -> Self {
        Self::Postponed(Box::new(reason))
    }

    /// Returns the error for the caller. `delay` says why the command has waited behind others.
    pub(crate) fn into_error(self, delay: impl FnOnce() -> NotExecuted) -> ExecuteError {
        ExecuteError::NotExecuted(match self {
            Self::Refused(reason) | Self::Postponed(reason) => *reason,
            Self::Failed(NoAnswer::Unknown) => return ExecuteError::Unknown,
            Self::Failed(NoAnswer::NoLeader | NoAnswer::LeaderChanged) => NotExecuted::Unavailable,
            Self::Failed(NoAnswer::Overloaded) => delay(),
            Self::Failed(NoAnswer::TooLarge) => NotExecuted::TooLarge,
            Self::Failed(NoAnswer::Stopped) => NotExecuted::Stopped,
        })
    }
}

impl From<NoAnswer> for Unanswered {
    fn from(failure: NoAnswer) -> Self {
        Self::Failed(failure)
    }
}

impl Failure for Unanswered {
    fn retry(&self) -> Retry {
        match self {
            Self::Failed(failure) => failure.retry(),
            Self::Refused(_) => Retry::Never,
            Self::Postponed(_) => Retry::Useful,
        }
    }
}

impl Link<Answer> {
    /// Proposes the entries of a session once, and returns a result for each.
    pub(crate) async fn propose_entries(
        &self,
        entries: Vec<Bytes>,
        patience: Duration,
        deadline: Instant,
    ) -> impl Iterator<Item = Result<Answer, NoAnswer>> + use<> {
        let results = self.propose_run(entries, patience, deadline).await.into_iter();
        results.map(|result| result.map(|applied| applied.response).map_err(|it| no_answer(&it)))
    }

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
        Some(self.host.get()?.root_clock()?.now_ms(self.now()))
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
            let results = self.propose_entries(entries, patience, deadline).await;
            results.map(|result| Ok(result?)).collect()
        })
    }

    fn error_of(&self, failure: Unanswered) -> ExecuteError {
        match self.explain(failure.into_error(|| self.delay())) {
            ExecuteError::NotExecuted(NotExecuted::Unavailable) => self.unavailable().into(),
            error => error,
        }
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
