//! The way from a session to its group: through the replica of this node, or through other hosts.
//!
//! A route makes one attempt, and the session retries. An attempt through other hosts may send copies, which the
//! session table recognises. A route reports an entry as not executed only if no log can hold it.

use kontiki_core::Index;
use kontiki_driver::sessions::Answer;
use kontiki_driver::sessions::queue::{ApplyTimes, Proposal, Terms};
use kontiki_platform::Boxed;
use tokio::time::Instant;

use super::failure::Unanswered;
use crate::engine::link::Link;
use crate::error::NotExecuted;

/// The way on which the entries of a session reach its group.
pub(crate) trait Route: Send + Sync {
    /// Makes one attempt, and returns a result for each entry. Proposals leave in the order of their first polls.
    fn propose(&self, proposal: Proposal, deadline: Instant) -> Boxed<'_, Replies>;

    fn terms(&self) -> Terms;

    /// Adds the details to a reason that are too costly for each attempt. Without a reason, returns the one
    /// why a command has waited behind others until its time was up.
    fn explain(&self, reason: Option<NotExecuted>) -> NotExecuted;
}

/// The results of one attempt.
#[derive(Default)]
pub(crate) struct Replies {
    pub(crate) results: Vec<Result<Answer, Unanswered>>,
    pub(crate) times: ApplyTimes,
    /// The index of each entry that is applied, and zero for the others. Empty for another process.
    pub(crate) indexes: Vec<Index>,
}

impl Replies {
    /// Returns the replies if no entry of a proposal is proposed, for this reason.
    pub(crate) fn refusing(proposal: &Proposal, reason: NotExecuted) -> Self {
        let results = vec![Err(Unanswered::refused(reason)); proposal.entries.len()];
        Self { results, ..Self::default() }
    }
}

impl Route for Link<Answer> {
    fn propose(&self, proposal: Proposal, deadline: Instant) -> Boxed<'_, Replies> {
        Box::pin(async move {
            if proposal.has_commands && !self.can_answer_by(deadline).await {
                return Replies::refusing(&proposal, self.delay_cause());
            }
            let run = self.propose_run(proposal, deadline).await;
            let indexes =
                run.results.iter().map(|it| it.as_ref().map_or(Index::ZERO, |it| it.index));
            Replies {
                indexes: indexes.collect(),
                results: run.results.into_iter().map(|result| Ok(result?.response)).collect(),
                times: run.times,
            }
        })
    }

    fn terms(&self) -> Terms {
        let root_clock = self.host.get().and_then(|host| host.root_clock());
        Terms { clock_ms: root_clock.map(|root| root.now_ms(self.clock.now())), ..Terms::default() }
    }

    fn explain(&self, reason: Option<NotExecuted>) -> NotExecuted {
        match Link::explain(self, reason.unwrap_or_else(|| self.delay_cause())) {
            NotExecuted::Unavailable => self.unavailable(),
            reason => reason,
        }
    }
}
