//! Reports the progress of commands in the `tracing` spans of their callers: `queued`, `retried` with the
//! reason, and `committed` with the index.
//!
//! With the level `debug` off for the target `kontiki::call`, a command pays for one comparison.

use std::ops::Range;

use kontiki_driver::sessions::Outcome;
use tracing::{Dispatch, Level, Span, debug, dispatcher};

use super::{Replies, Unanswered};

const TARGET: &str = "kontiki::call";

/// One call, list or stream that wants its events.
pub(super) struct Traced {
    span: Span,
    /// The task of the session may have another subscriber.
    dispatch: Dispatch,
    /// The reason why the last attempt has failed.
    failure: Option<String>,
}

impl Traced {
    /// Reports that the running task queues so many commands. Returns `None` if the level is off.
    #[inline]
    pub(super) fn queued(commands: usize) -> Option<Box<Self>> {
        tracing::enabled!(target: TARGET, Level::DEBUG).then(|| {
            debug!(target: TARGET, commands, "queued");
            let dispatch = dispatcher::get_default(Dispatch::clone);
            Box::new(Self { span: Span::current(), dispatch, failure: None })
        })
    }

    pub(super) fn on_attempt(&mut self) {
        if let Some(reason) = self.failure.take() {
            self.report(|span| debug!(target: TARGET, parent: span, reason, "retried"));
        }
    }

    /// Takes the results at these positions, or the one result of opening the session.
    pub(super) fn on_reply(&mut self, replies: &Replies, positions: Range<usize>) {
        let mut executed = Vec::new();
        for at in positions.map(|at| at.min(replies.results.len() - 1)) {
            self.failure = Some(match replies.results[at].as_ref().map(|answer| &answer.outcome) {
                Ok(Outcome::Executed(_)) => {
                    executed.push(replies.indexes.get(at).map(|index| index.0));
                    continue;
                }
                Ok(Outcome::Opened(_)) => continue,
                Ok(other) => format!("its session has answered {other:?}"),
                Err(Unanswered::Unknown) => "the outcome was unknown".into(),
                Err(Unanswered::Waiting) => "the group was overloaded".into(),
                Err(Unanswered::NotExecuted(reason, _)) => reason.to_string(),
            });
        }
        if let Some(index) = executed.first() {
            let commands = executed.len();
            self.report(|span| debug!(target: TARGET, parent: span, index, commands, "committed"));
        }
    }

    fn report(&self, event: impl FnOnce(&Span)) {
        dispatcher::with_default(&self.dispatch, || event(&self.span));
    }
}
