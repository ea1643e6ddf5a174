//! The way from a session to its group: through the replica of this node, or through other hosts.

use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Index;
use kontiki_driver::sessions::Answer;
use kontiki_platform::Boxed;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::failure::Unanswered;
use crate::engine::link::Link;
use crate::error::{ExecuteError, NotExecuted};

/// The way on which the entries of a session reach its group.
pub(crate) trait Route: Send + Sync {
    /// Returns the time on this node.
    fn now(&self) -> kontiki_core::Instant;

    /// Returns the replicated clock of the host's root, which all of its groups follow.
    fn root_clock_ms(&self) -> Option<u64>;

    /// Returns the runtime of the node or of the connections.
    fn runtime(&self) -> &tokio::runtime::Handle;

    /// Runs a task on that runtime, on whichever one the caller is.
    fn spawn(&self, task: Boxed<'static, ()>);

    /// Proposes entries once, and returns a result for each. Proposals leave in the order of their first polls.
    fn propose(&self, proposal: Proposal) -> Boxed<'_, Vec<Result<Answer, Unanswered>>>;

    /// Returns the most commands that may be in flight on this route.
    fn commands_max(&self) -> u64 {
        u64::MAX
    }

    /// Returns the reason why earlier commands have not ended.
    fn obstacle(&self) -> NotExecuted;

    /// Adds the details that are too costly for each attempt.
    fn explain(&self, reason: NotExecuted) -> NotExecuted {
        reason
    }
}

/// The entries of one attempt.
pub(crate) struct Proposal {
    pub(crate) entries: Vec<Bytes>,
    /// False for the entries of the engine itself, which do not wait behind commands.
    pub(crate) has_commands: bool,
    /// The time for which the entries may wait for others.
    pub(crate) patience: Duration,
    pub(crate) deadline: Instant,
    /// Receives the index of each entry that is applied, and zero for the others, if the route learns them.
    pub(crate) indexes: Option<oneshot::Sender<Vec<Index>>>,
}

impl dyn Route {
    /// Returns the error for the caller of a command that has ended in this way.
    pub(super) fn error_of(&self, failure: Unanswered) -> ExecuteError {
        match failure {
            Unanswered::Unknown => ExecuteError::Unknown,
            Unanswered::Waiting => self.explain(self.obstacle()).into(),
            Unanswered::NotExecuted(reason, _) => self.explain(*reason).into(),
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

    fn runtime(&self) -> &tokio::runtime::Handle {
        &self.runtime
    }

    fn spawn(&self, task: Boxed<'static, ()>) {
        let _runtime = self.runtime.enter();
        self.platform.spawn(task);
    }

    fn propose(&self, proposal: Proposal) -> Boxed<'_, Vec<Result<Answer, Unanswered>>> {
        let Proposal { entries, has_commands, patience, deadline, indexes } = proposal;
        Box::pin(async move {
            let count = entries.len();
            let proposed = if has_commands {
                self.propose_in_window(entries, patience, deadline).await
            } else {
                self.propose_run(entries, patience, deadline).await
            };
            if let Some(indexes) = indexes {
                let all = proposed
                    .iter()
                    .map(|result| result.as_ref().map_or(Index::ZERO, |applied| applied.index));
                drop(indexes.send(all.collect())); // The attempt waits for this future.
            }
            let mut results =
                Vec::from_iter(proposed.into_iter().map(|result| Ok(result?.response)));
            if results.len() < count {
                results.resize(count, Err(Unanswered::refused(self.obstacle())));
            }
            results
        })
    }

    fn obstacle(&self) -> NotExecuted {
        Link::obstacle(self)
    }

    fn explain(&self, reason: NotExecuted) -> NotExecuted {
        match Link::explain(self, reason) {
            NotExecuted::Unavailable => self.unavailable(),
            reason => reason,
        }
    }
}
