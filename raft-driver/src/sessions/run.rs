//! The rule that executes a numbered command once, and not before the command that it must follow.
//!
//! The first of these cases decides: the session has expired; the caller no longer waits for the
//! number; the number has a response, which is repeated; the command that it must follow has none;
//! the session can keep no more responses. Only otherwise is the command executed.
//!
//! The commands of a batch follow each other in the log, and their *heads* (session, number, time
//! and order) differ only in the number. So their session is looked up once for such a *run*, and
//! keeps their responses together. Each entry is still complete by itself: a new leader, a snapshot
//! or a crash may cut a run anywhere, and the rest is another run.

use std::collections::BTreeSet;

use bytes::Bytes;
use kontiki_core::Entry;

use super::frame::{Head, Order};
use super::responses::RunResponses;
use super::settings::SETTINGS_SESSION;
use super::{Answer, Context, Key, Outcome, Session, Sessions, stopwatch};

/// The decision about a command.
pub(crate) enum Freshness<'a> {
    /// The answer to a command that must not be executed.
    Answered(Answer),
    /// A run of commands to execute, beginning with this one.
    New(Run<'a>),
}

/// Consecutive commands of one session that were not executed before.
pub(crate) struct Run<'a> {
    first: Head,
    /// The most commands that are known to be new, and whose responses the session can keep.
    len_max: u64,
    session: &'a mut Session,
    changed: &'a mut Option<BTreeSet<Key>>,
    context: Context,
}

impl Sessions {
    /// Decides about the command in `entry`. Forgets the responses that its caller has.
    pub(crate) fn admit(&mut self, entry: &Entry, head: Head) -> Freshness<'_> {
        self.advance(head.clock_ms);
        let context = self.context(entry);
        let clock_ms = self.clock_ms;
        let answered = |outcome| {
            stopwatch::skip(entry.index);
            Freshness::Answered(Answer { clock_ms, outcome })
        };
        let id = head.session;
        let session = self.sessions.get_mut(&id).filter(|_| id != SETTINGS_SESSION);
        let Some(session) = session.filter(|session| !session.is_expired(clock_ms)) else {
            return answered(Outcome::Expired);
        };
        session.used_at_ms = clock_ms;
        session.answered = session.answered.max(head.answered);
        if let Some(changed) = &mut self.changed {
            let forgotten =
                session.responses.numbers().take_while(|number| *number < session.answered);
            changed.extend(forgotten.map(|number| Key::Response(id, number)));
            changed.insert(Key::Session(id));
        }
        session.responses.remove_below(session.answered);
        let room = head.order.responses_max().saturating_sub(session.responses.len());
        // A forgotten response proves nothing: its caller may have given the command up.
        let is_early =
            head.predecessor().is_some_and(|earlier| session.responses.get(earlier).is_none());
        match session.responses.get(head.number) {
            _ if head.number < session.answered => answered(Outcome::Forgotten),
            Some(response) => answered(Outcome::Executed(response)),
            None if is_early => answered(Outcome::Early),
            None if room == 0 => answered(Outcome::Crowded),
            None => {
                let len_max = room.min(session.responses.gap_at(head.number));
                Freshness::New(Run {
                    first: head,
                    len_max,
                    session,
                    changed: &mut self.changed,
                    context,
                })
            }
        }
    }
}

impl Run<'_> {
    /// Returns whether a command with this head continues the run after so many commands.
    #[inline]
    pub(crate) fn includes(&self, offset: usize, head: Head) -> bool {
        let offset = offset as u64;
        let is_in_order = match head.order {
            Order::After(_) if offset > 0 => {
                head.order == Order::NEXT && self.first.order != Order::Untracked
            }
            order => order == self.first.order,
        };
        offset < self.len_max
            && is_in_order
            && head == Head { number: self.first.number + offset, order: head.order, ..self.first }
    }

    /// Returns the context of one of its commands.
    #[inline]
    pub(crate) fn context(&self, entry: &Entry) -> Context {
        Context { index: entry.index, term: entry.term, ..self.context }
    }

    /// Keeps the responses to the commands that were executed, and passes the answer for each to
    /// `answer`. `borders` are the positions in `bytes` at which the second and the later ones begin.
    #[inline]
    pub(crate) fn end(self, bytes: Bytes, borders: Vec<usize>, mut answer: impl FnMut(Answer)) {
        let responses = RunResponses::new(self.first.number, bytes, borders);
        let clock_ms = self.session.used_at_ms;
        for number in responses.numbers() {
            answer(Answer { clock_ms, outcome: Outcome::Executed(responses.get(number)) });
        }
        if let Some(changed) = self.changed {
            changed.extend(
                responses.numbers().map(|number| Key::Response(self.first.session, number)),
            );
        }
        self.session.responses.insert(responses);
    }
}
