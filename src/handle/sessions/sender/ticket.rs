//! The claim of a list or a stream to its outcomes.
//!
//! The first commands of a list are one call, which waits among the single calls and shares their batch. Only a list
//! that has further commands after those outcomes becomes a *sequence* in the queue, as each stream is.

use std::future::poll_fn;
use std::mem;
use std::sync::Arc;

use kontiki_driver::sessions::queue::{CommandResult, Commands, Frames, Sequence, Submission};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Caller, Leaving, Reply, Sender};
use crate::error::NotExecuted;
use crate::handle::sessions::Unanswered;
use crate::handle::sessions::spans::Traced;

type Outcomes = Vec<CommandResult<Unanswered>>;

/// Dropping it cancels the commands that still wait.
pub(crate) struct Ticket<'a> {
    sender: &'a Arc<Sender>,
    kind: Sequence,
    stage: Stage<'a>,
    /// The id of its sequence, once it has one.
    id: Option<u64>,
}

enum Stage<'a> {
    New,
    /// The first commands of a list have no outcomes yet, so the later ones are held.
    Beginning {
        begun: oneshot::Receiver<Begun>,
        held: Vec<Commands>,
        leaving: Leaving<'a>,
    },
    Running,
    /// An outcome is unknown, so no later command may be executed.
    Broken,
}

/// The caller of the first commands of a list.
pub(super) struct Beginning {
    pub(super) reply: oneshot::Sender<Begun>,
    /// The number of those that have no outcome.
    pub(super) open: usize,
    pub(super) begun: Begun,
}

/// The outcomes of the commands that were admitted, and the commands after them.
pub(super) struct Begun {
    pub(super) outcomes: Outcomes,
    pub(super) rest: Commands,
}

impl<'a> Ticket<'a> {
    pub(crate) fn new(sender: &'a Arc<Sender>, kind: Sequence) -> Self {
        let stage = if kind == Sequence::List { Stage::New } else { Stage::Running };
        Self { sender, kind, stage, id: None }
    }

    /// Adds commands to the list or the stream.
    pub(crate) fn extend(&mut self, commands: Commands, deadline: Instant) {
        let sender = self.sender;
        match &mut self.stage {
            Stage::New => {
                let (reply, begun) = oneshot::channel();
                let open = commands.len();
                let none = Begun { outcomes: Vec::with_capacity(open), rest: Commands::default() };
                let reply = Reply::Beginning(Box::new(Beginning { reply, open, begun: none }));
                sender.submit(commands, Frames::OfApp, deadline, reply);
                self.stage = Stage::Beginning {
                    begun,
                    held: Vec::new(),
                    leaving: Leaving { sender, deadline },
                };
            }
            Stage::Beginning { held, .. } => held.push(commands),
            Stage::Running => {
                let caller =
                    Caller { reply: Reply::Polled, traced: Traced::queued(commands.len()) };
                let submission = Submission {
                    commands,
                    frames: Frames::OfApp,
                    deadline: sender.time_of(deadline),
                };
                let id = self.id();
                let mut state = sender.state.lock();
                state.queue.extend(id, submission, caller);
                sender.request_poll(state);
            }
            Stage::Broken => {}
        }
    }

    /// Returns the number of commands that a stream should have in the queue.
    pub(crate) fn share(&mut self) -> usize {
        let id = self.id();
        self.sender.state.lock().queue.share(id)
    }

    /// Waits for further outcomes of `len` commands, the oldest of which has this deadline. If they are
    /// overdue, all are unknown, and the list or the stream ends. Dropping the future loses no outcome.
    pub(crate) async fn receive(&mut self, len: usize, deadline: Instant) -> Outcomes {
        let Sender { state, home, .. } = &**self.sender;
        let outcomes = match &mut self.stage {
            Stage::Beginning { begun, .. } => {
                let begun = home.in_time(begun, deadline).await.and_then(Result::ok);
                begun.map(|begun| self.on_begun(begun, deadline))
            }
            Stage::New | Stage::Running => {
                let id = self.id();
                let outcomes =
                    poll_fn(|context| state.lock().queue.poll_outcomes(id, context.waker()));
                home.in_time(outcomes, deadline).await
            }
            Stage::Broken => Some(vec![Err(Unanswered::Waiting); len]),
        };
        outcomes.unwrap_or_else(|| {
            self.stage = Stage::Broken;
            self.release();
            vec![Err(Unanswered::Unknown); len]
        })
    }

    fn on_begun(&mut self, Begun { outcomes, rest }: Begun, deadline: Instant) -> Outcomes {
        let mut failures = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        let is_broken = failures.any(|failure| self.kind.is_broken_by(failure));
        let next = if is_broken { Stage::Broken } else { Stage::Running };
        if let Stage::Beginning { held, leaving, .. } = mem::replace(&mut self.stage, next) {
            mem::forget(leaving);
            let later = [rest].into_iter().chain(held).filter(|commands| !commands.is_empty());
            later.for_each(|commands| self.extend(commands, deadline));
        }
        outcomes
    }

    fn id(&mut self) -> u64 {
        *self.id.get_or_insert_with(|| {
            // Only an unknown outcome breaks a list. Its usual cause is the deadline, which all commands share.
            let interruption = match self.kind {
                Sequence::Stream => Unanswered::refused(NotExecuted::Interrupted),
                _ => Unanswered::Waiting,
            };
            self.sender.state.lock().queue.open_sequence(self.kind, interruption)
        })
    }

    fn release(&mut self) {
        if let Some(id) = self.id.take() {
            self.sender.state.lock().queue.release(id);
        }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.release();
    }
}
