//! The way from a session to its group: through the replica of this node, or through other hosts.

use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Index;
use kontiki_driver::sessions::Answer;
use kontiki_driver::sessions::client::Client;
use kontiki_driver::sessions::client::queue::ApplyTimes;
use kontiki_driver::sessions::linger::LINGER_MAX;
use kontiki_platform::Boxed;
use tokio::time::Instant;

use super::failure::Unanswered;
use crate::engine::link::Link;
use crate::error::{ExecuteError, NotExecuted};

/// The way on which the entries of a session reach its group.
pub(crate) trait Route: Send + Sync {
    fn call_timeout(&self) -> Duration;

    /// Returns the replicated clock of the host's root, which all of its groups follow.
    fn root_clock_ms(&self) -> Option<u64>;

    /// Returns the runtime of the node or of the connections.
    fn runtime(&self) -> &tokio::runtime::Handle;

    /// Runs a task on that runtime, on whichever one the caller is.
    fn spawn(&self, task: Boxed<'static, ()>);

    /// Proposes entries once, and returns a result for each. Proposals leave in the order of their first polls.
    fn propose(&self, proposal: Proposal) -> Boxed<'_, Replies>;

    /// Returns the time after which an unused session expires.
    fn session_lifetime(&self) -> Duration {
        Client::LIFETIME
    }

    /// Returns whether all members can read the entry that closes a session, and this process can send it.
    fn can_close_sessions(&self) -> bool {
        false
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
    /// False for the entries of the engine itself, which are never refused for overload.
    pub(crate) has_commands: bool,
    /// True if the entries belong to a session of another process.
    pub(crate) is_relayed: bool,
    /// The time for which the entries may wait for a group commit.
    pub(crate) linger: Duration,
    pub(crate) deadline: Instant,
}

/// The results of one attempt.
#[derive(Default)]
pub(crate) struct Replies {
    pub(crate) results: Vec<Result<Answer, Unanswered>>,
    pub(crate) times: ApplyTimes,
    /// The index of each entry that is applied, and zero for the others. Empty for another process.
    pub(crate) indexes: Vec<Index>,
}

impl Proposal {
    /// Returns the proposal of entries of the engine itself.
    pub(super) fn of_entries(entries: Vec<Bytes>, deadline: Instant) -> Self {
        Self { entries, has_commands: false, is_relayed: false, linger: LINGER_MAX, deadline }
    }

    /// Returns the replies if no entry is proposed, for this reason.
    pub(crate) fn refuse(self, reason: NotExecuted) -> Replies {
        let results = vec![Err(Unanswered::refused(reason)); self.entries.len()];
        Replies { results, ..Replies::default() }
    }
}

impl dyn Route {
    /// Returns the reason why a command has waited behind others until its time was up.
    pub(crate) fn cause_of_delay(&self) -> NotExecuted {
        self.explain(self.obstacle())
    }

    /// Returns the error for the caller of a command that has ended in this way.
    pub(super) fn error_of(&self, failure: Unanswered) -> ExecuteError {
        match failure {
            Unanswered::Unknown => ExecuteError::Unknown,
            Unanswered::Waiting => self.cause_of_delay().into(),
            Unanswered::NotExecuted(reason, _) => self.explain(*reason).into(),
        }
    }
}

impl Route for Link<Answer> {
    fn call_timeout(&self) -> Duration {
        self.call_timeout
    }

    fn root_clock_ms(&self) -> Option<u64> {
        Some(self.host.get()?.root_clock()?.now_ms(self.clock.now()))
    }

    fn runtime(&self) -> &tokio::runtime::Handle {
        &self.runtime
    }

    fn spawn(&self, task: Boxed<'static, ()>) {
        let _runtime = self.runtime.enter();
        self.platform.spawn(task);
    }

    fn propose(&self, proposal: Proposal) -> Boxed<'_, Replies> {
        Box::pin(async move {
            if proposal.has_commands && !self.can_answer_by(proposal.deadline).await {
                return proposal.refuse(self.obstacle());
            }
            let Proposal { entries, has_commands, is_relayed, linger, deadline } = proposal;
            let is_relayed = is_relayed && has_commands;
            let run = self.propose_run(entries, is_relayed, linger, deadline).await;
            let indexes =
                run.results.iter().map(|it| it.as_ref().map_or(Index::ZERO, |it| it.index));
            Replies {
                indexes: indexes.collect(),
                results: run.results.into_iter().map(|result| Ok(result?.response)).collect(),
                times: run.times,
            }
        })
    }

    fn obstacle(&self) -> NotExecuted {
        Link::delay_cause(self)
    }

    fn explain(&self, reason: NotExecuted) -> NotExecuted {
        match Link::explain(self, reason) {
            NotExecuted::Unavailable => self.unavailable(),
            reason => reason,
        }
    }
}
