//! Reports the progress of a batch in the `tracing` spans of its callers.
//!
//! With the level `debug` off for the target `kontiki::call`, a command pays for one comparison.

use std::ops::Range;

use kontiki_core::Index;
use kontiki_driver::sessions::{Answer, Outcome};
use tracing::{Dispatch, Level, Span, dispatcher};

use super::failure::Unanswered;

const TARGET: &str = "kontiki::call";

/// The callers of a batch that want its events.
#[derive(Default)]
pub(super) struct Spans(Vec<Caller>);

/// One call, or one piece of a list or a stream.
pub(super) struct Caller {
    span: Span,
    /// The task of the batch may have another subscriber.
    dispatch: Dispatch,
    /// The positions of its commands in the batch.
    positions: Range<usize>,
    /// The reason why the last attempt has failed.
    failure: Option<String>,
}

impl Caller {
    /// Reports that the running task queues so many commands. Returns `None` if the level is off.
    #[inline]
    pub(super) fn queued(commands: usize) -> Option<Box<Self>> {
        tracing::enabled!(target: TARGET, Level::DEBUG).then(|| Self::begin(commands))
    }

    #[cold]
    fn begin(commands: usize) -> Box<Self> {
        tracing::debug!(target: TARGET, commands, "queued");
        let dispatch = dispatcher::get_default(Dispatch::clone);
        Box::new(Self { span: Span::current(), dispatch, positions: 0..commands, failure: None })
    }

    fn report(&self, event: impl FnOnce(&Span)) {
        dispatcher::with_default(&self.dispatch, || event(&self.span));
    }
}

impl Spans {
    /// Adds a caller whose commands begin at the position `first`.
    #[inline]
    pub(super) fn add(&mut self, caller: Option<Box<Caller>>, first: usize) {
        if let Some(caller) = caller {
            self.0.push(Caller { positions: first..first + caller.positions.len(), ..*caller });
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn on_attempt(&mut self) {
        for caller in &mut self.0 {
            if let Some(reason) = caller.failure.take() {
                caller.report(
                    |span| tracing::debug!(target: TARGET, parent: span, reason, "retried"),
                );
            }
        }
    }

    /// Takes the results for the commands at the `open` positions, or the one result of opening their session.
    /// `indexes` is empty if another process has proposed the entries.
    pub(super) fn on_results(
        &mut self,
        open: Option<&[usize]>,
        results: &[Result<Answer, Unanswered>],
        indexes: &[Index],
    ) {
        for caller in &mut self.0 {
            let count_before =
                |end| open.map(|open| open.partition_point(|position| *position < end));
            let own = count_before(caller.positions.start).unwrap_or(0)
                ..count_before(caller.positions.end).unwrap_or(results.len());
            let mut executed = Vec::new();
            for at in own {
                match results[at].as_ref().map(|answer| &answer.outcome) {
                    Ok(Outcome::Executed(_)) => executed.push(indexes.get(at).map(|index| index.0)),
                    Ok(Outcome::Opened(_)) => {}
                    Ok(other) => {
                        caller.failure = Some(format!("its session has answered {other:?}"))
                    }
                    Err(failure) => caller.failure = Some(describe(failure)),
                }
            }
            if let Some(&index) = executed.first() {
                let commands = executed.len();
                caller.report(|span| {
                    tracing::debug!(target: TARGET, parent: span, index, commands, "committed");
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
