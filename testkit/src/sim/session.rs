//! One call of a simulated client in a session. It numbers and retries its entry with the engine's code, but
//! bypasses the engine's queue, so that a script decides when the entry is proposed.

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Instant;
use kontiki_driver::sessions::queue::Frames;
use kontiki_driver::sessions::queue::{
    Batch, ClientSession, Commands, NoAnswer, Progress, RETRY_AFTER, Sequence,
};
use kontiki_driver::sessions::{Answer, Outcome};

/// The outcome of a call, or the pause before its next attempt.
pub(crate) type Next = ControlFlow<Result<Outcome, NoAnswer>, Duration>;

pub(crate) enum SessionCall {
    Command(Batch<NoAnswer>),
    /// An entry that the state machine tolerates twice.
    Entry(Bytes, Progress<NoAnswer>),
}

impl SessionCall {
    /// Creates the call of one command, in a frame that every state machine with sessions reads.
    pub(crate) fn of_command(command: Commands) -> Self {
        Self::Command(Batch::new(command, Frames::OfMachine, Sequence::Independent))
    }

    pub(crate) fn of_entry(entry: Bytes) -> Self {
        Self::Entry(entry, Progress::Open)
    }

    /// Returns the entry of the next attempt, unless the session has too many commands in flight.
    pub(crate) fn send(&mut self, session: &mut ClientSession, now: Instant) -> Option<Bytes> {
        match self {
            Self::Command(batch) => batch.send(session, now, None)?.pop(),
            Self::Entry(entry, _) => Some(entry.clone()),
        }
    }

    /// Returns whether the last attempt opens a session for the command.
    pub(crate) fn is_opening(&self) -> bool {
        matches!(self, Self::Command(batch) if !batch.is_numbered())
    }

    pub(crate) fn on_result(
        &mut self,
        session: &mut ClientSession,
        now: Instant,
        result: Result<Answer, NoAnswer>,
        time_left: Duration,
    ) -> Next {
        let pause = if result.is_ok() { Duration::ZERO } else { RETRY_AFTER };
        let outcome = match (self, result) {
            (Self::Command(batch), result) => {
                batch.on_results(session, now, vec![result], time_left);
                batch.take_outcome(session).map(|outcome| outcome.map(Outcome::Executed))
            }
            (Self::Entry(..), Ok(answer)) => {
                session.on_answer(now, answer.clock_ms);
                Some(Ok(answer.outcome))
            }
            (Self::Entry(_, progress), Err(failure)) => {
                progress.on_failure(failure, time_left);
                if let Progress::Ended(Err(failure)) = progress {
                    Some(Err(*failure))
                } else {
                    None
                }
            }
        };
        outcome.map_or(Continue(pause), Break)
    }
}
