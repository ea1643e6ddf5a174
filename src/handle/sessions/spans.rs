//! Reports the progress of commands in the `tracing` spans of their callers.
//!
//! With the level `debug` off for the target `kontiki::call`, a command pays for one comparison.

use std::collections::BTreeMap;

use kontiki_driver::sessions::Outcome;
use kontiki_driver::sessions::client::queue::{CallerId, Queue};
use tracing::{Dispatch, Level, Span, debug, dispatcher};

use super::failure::Unanswered;
use super::route::Replies;

const TARGET: &str = "kontiki::call";

/// The callers of a session that want its events.
#[derive(Default)]
pub(super) struct Spans(BTreeMap<CallerId, Box<Traced>>);

/// One call, list or stream.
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
        tracing::enabled!(target: TARGET, Level::DEBUG).then(|| Self::begin(commands))
    }

    #[cold]
    fn begin(commands: usize) -> Box<Self> {
        debug!(target: TARGET, commands, "queued");
        let dispatch = dispatcher::get_default(Dispatch::clone);
        Box::new(Self { span: Span::current(), dispatch, failure: None })
    }

    fn report(&self, event: impl FnOnce(&Span)) {
        dispatcher::with_default(&self.dispatch, || event(&self.span));
    }
}

impl Spans {
    #[inline]
    pub(super) fn add(&mut self, id: CallerId, caller: Option<Box<Traced>>) {
        if let Some(caller) = caller {
            self.0.entry(id).or_insert(caller);
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, id: CallerId) {
        self.0.remove(&id);
    }

    pub(super) fn on_attempt(&mut self, queue: &Queue<Unanswered>, batch: u64) {
        if self.0.is_empty() {
            return;
        }
        for id in queue.callers_of(batch) {
            if let Some(caller) = self.0.get_mut(&id)
                && let Some(reason) = caller.failure.take()
            {
                caller.report(|span| debug!(target: TARGET, parent: span, reason, "retried"));
            }
        }
    }

    /// Takes the results for the open commands of a batch, or the one result of opening their session.
    pub(super) fn on_reply(&mut self, queue: &Queue<Unanswered>, batch: u64, replies: &Replies) {
        if self.0.is_empty() {
            return;
        }
        let mut positions = 0..0;
        for commands in queue.callers_of(batch).chunk_by(PartialEq::eq) {
            positions = positions.end..positions.end + commands.len();
            let Some(caller) = self.0.get_mut(&commands[0]) else { continue };
            let mut executed = Vec::new();
            for at in positions.clone().map(|at| at.min(replies.results.len() - 1)) {
                match replies.results[at].as_ref().map(|answer| &answer.outcome) {
                    Ok(Outcome::Executed(_)) => executed.push(replies.indexes.get(at)),
                    Ok(Outcome::Opened(_)) => {}
                    Ok(other) => {
                        caller.failure = Some(format!("its session has answered {other:?}"))
                    }
                    Err(failure) => caller.failure = Some(describe(failure)),
                }
            }
            if let Some(first) = executed.first() {
                let index = first.map(|index| index.0);
                let commands = executed.len();
                caller.report(|span| {
                    debug!(target: TARGET, parent: span, index, commands, "committed");
                });
            }
        }
    }
}

fn describe(failure: &Unanswered) -> String {
    match failure {
        Unanswered::Unknown => "the outcome was unknown".into(),
        Unanswered::Waiting => "the group had no room".into(),
        Unanswered::NotExecuted(reason, _) => reason.to_string(),
    }
}
