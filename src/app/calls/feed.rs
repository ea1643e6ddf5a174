//! Feeds the commands of a list or a stream to the queue of their session, and decodes their outcomes.
//!
//! The queue sends the commands by itself, so a caller that stops polling delays nobody.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::mem;
use std::pin::Pin;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use kontiki_driver::App;
use kontiki_driver::protocol::{FormatNumber, Prepared};
use kontiki_driver::sessions::client::{Commands, Sequence};
use kontiki_driver::sessions::linger::FULL_BYTES;
use kontiki_driver::threshold::Threshold;
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::Instant;

use super::{Destination, Outcome, certain_facts, decode, encode, execute};
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::{Ticket, Unanswered};

/// The most commands of one list or stream that have no outcome yet, and their size. They limit its memory.
const COMMANDS_MAX: Threshold = Threshold { usual: 8192, shrunk: 100 };
const BYTES_MAX: Threshold = Threshold { usual: 16 << 20, shrunk: 16 << 10 };
/// The most pieces of one list or stream. With more, commands that trickle in would each get a batch.
const PIECES_MAX: usize = 64;
/// The most commands that go to the queue at once. They must fit into a batch.
const PIECE_COMMANDS_MAX: Threshold = Threshold { usual: 1024, shrunk: 7 };
/// The commands that a stream may take for each outcome. It begins with one command, because its commands
/// may be far slower than those for which the session has sized its window, and one timeout ends it.
const SLOW_START: usize = 8;

struct Feed<'a, A, S> {
    to: &'a dyn Destination,
    /// `None` once no further command is taken.
    input: Option<Pin<Box<S>>>,
    /// The deadline of all commands of a list. `None` for a stream.
    list_deadline: Option<Instant>,
    ticket: Ticket<'a>,
    /// `None` before the first piece, which alone waits until the format is certain.
    format: Option<FormatNumber>,
    /// The commands that have no outcome yet, their number and their size.
    pieces: VecDeque<Piece>,
    len: usize,
    size_bytes: usize,
    /// The number of commands that have an outcome.
    ended: usize,
    app: PhantomData<fn(A)>,
}

/// Consecutive commands that were taken from the input.
enum Piece {
    Queued {
        len: usize,
        size_bytes: usize,
        format: FormatNumber,
        deadline: Instant,
    },
    /// One command that has failed its checks.
    Refused(NotExecuted),
}

pub(crate) async fn execute_many<A: App>(
    to: &dyn Destination,
    commands: Vec<A::Command>,
) -> Vec<Outcome<A>> {
    let commands = match <[_; 1]>::try_from(commands) {
        // It can share a batch with other callers.
        Ok([only]) => return vec![execute::<A>(to, None, only).await],
        Err(commands) => commands,
    };
    let count = commands.len();
    let mut outcomes = Vec::with_capacity(count);
    let mut feed = Feed::<A, _>::new(to, stream::iter(commands), Some(to.deadline()));
    while feed.next(&mut outcomes).await {}
    if let Some(last) = outcomes.last().filter(|_| outcomes.len() < count) {
        // The group was not ready for that command, and the feed has taken no other.
        let error = last.as_ref().err().cloned().unwrap_or(ExecuteError::Unknown);
        outcomes.resize_with(count, || Err(error.clone()));
    }
    outcomes
}

pub(crate) fn execute_stream<A: App, S: Stream<Item = A::Command>>(
    to: &dyn Destination,
    commands: S,
) -> impl Stream<Item = Outcome<A>> + Unpin + use<'_, A, S> {
    let feed = Feed::<A, S>::new(to, commands, None);
    Box::pin(stream::unfold(feed, next_outcomes).flat_map(stream::iter))
}

async fn next_outcomes<A: App, S: Stream<Item = A::Command>>(
    mut feed: Feed<'_, A, S>,
) -> Option<(Vec<Outcome<A>>, Feed<'_, A, S>)> {
    let mut outcomes = Vec::new();
    feed.next(&mut outcomes).await.then_some((outcomes, feed))
}

impl<'a, A: App, S: Stream<Item = A::Command>> Feed<'a, A, S> {
    fn new(to: &'a dyn Destination, input: S, list_deadline: Option<Instant>) -> Self {
        let sequence = if list_deadline.is_some() { Sequence::List } else { Sequence::Stream };
        Self {
            to,
            input: Some(Box::pin(input)),
            list_deadline,
            ticket: to.sender().open_sequence(sequence),
            format: None,
            pieces: VecDeque::new(),
            len: 0,
            size_bytes: 0,
            ended: 0,
            app: PhantomData,
        }
    }

    /// Takes commands until the oldest one has ended, and appends the new outcomes. Returns false at the end.
    async fn next(&mut self, outcomes: &mut Vec<Outcome<A>>) -> bool {
        let mut results = Vec::new();
        let is_in_time = loop {
            let deadline = match self.pieces.front() {
                Some(Piece::Refused(_)) => break true,
                Some(Piece::Queued { deadline, .. }) => Some(*deadline),
                None => None,
            };
            let room = self.room();
            let input = self.input.as_mut().filter(|_| room > 0);
            let ticket = &self.ticket;
            let receiving = async { Some(ticket.receive(&mut results, deadline?).await) };
            let command = tokio::select! {
                biased;
                Some(command) = async { Some(input?.next().await) } => command,
                Some(is_in_time) = receiving => break is_in_time,
                else => return false,
            };
            match command {
                Some(first) => self.take(first, room).await,
                None => self.input = None,
            }
        };
        if !is_in_time {
            self.ticket.release();
            results.resize(self.len, Err(Unanswered::Unknown));
        }
        outcomes.reserve(results.len());
        self.len -= results.len();
        self.ended += results.len();
        for result in results {
            self.conclude_refused(outcomes);
            let format = self.pop_queued().values();
            let response = self.to.sender().response_in(result);
            let is_lost = response.is_err();
            let panicked = decode::<A>(format, response).map(|outcome| outcomes.push(outcome));
            if let Err(index) = panicked {
                outcomes.push(Err(self.to.reject(index, self.deadline()).await));
            }
            if is_lost || matches!(outcomes.last(), Some(Err(ExecuteError::Unknown))) {
                self.end_stream();
            }
        }
        self.conclude_refused(outcomes);
        true
    }

    /// Returns the number of commands that the next piece may have.
    fn room(&self) -> usize {
        let commands_max = match self.list_deadline {
            _ if self.pieces.len() >= PIECES_MAX || self.size_bytes >= BYTES_MAX.get() => 0,
            Some(_) => usize::MAX,
            // Before format 4, the table would execute a command although an earlier one is lost.
            None if !self.format.is_some_and(FormatNumber::has_order_and_keys) => 1,
            None => self.ticket.share().min(SLOW_START * self.ended).max(1),
        };
        commands_max.min(COMMANDS_MAX.get()).saturating_sub(self.len).min(PIECE_COMMANDS_MAX.get())
    }

    fn deadline(&self) -> Instant {
        self.list_deadline.unwrap_or_else(|| self.to.deadline())
    }

    /// Queues this command, and up to `room` in all of those that are ready after it.
    async fn take(&mut self, first: A::Command, room: usize) {
        consume_budget().await;
        let to = self.to;
        let deadline = self.deadline();
        let facts = match self.format.and(to.known()) {
            Some(group) => Ok(group),
            None => certain_facts(to, deadline).await,
        };
        let group = match facts {
            Ok(group) if Instant::now() < deadline => group,
            late => {
                let reason = late.err().unwrap_or_else(|| to.sender().route.cause_of_delay());
                self.input = None;
                return self.pieces.push_back(Piece::Refused(reason));
            }
        };
        self.format = Some(group.format);
        let mut commands = Commands::default();
        let mut prepared = Prepared::default();
        let mut next = Some(first);
        for taken in 1..=room {
            let Some(command) = next.take() else { break };
            let checked = match encode::<A>(to, None, command, &mut prepared, group.format.values())
            {
                Ok(needed) => match to.check(needed, &prepared, group, deadline) {
                    Some(checking) => checking.await.map_err(Box::new),
                    None => Ok(()),
                },
                Err(reason) => Err(reason),
            };
            let command = prepared.encoded();
            // A large command is not copied, and does not make a request too large for others.
            if checked.is_err() || command.size_bytes() >= FULL_BYTES {
                self.queue(mem::take(&mut commands), group.format, deadline);
            }
            if let Err(reason) = checked {
                self.pieces.push_back(Piece::Refused(*reason));
                self.end_stream();
            } else {
                if commands.len() == 1 {
                    // Growing step by step would copy the piece. It is probably as long as earlier ones.
                    let announced = self.input.as_ref().map_or(0, |input| input.size_hint().0);
                    let expected = (1 + announced.max(self.len)).min(room);
                    commands.reserve((expected * command.size_bytes()).min(FULL_BYTES));
                }
                commands.append(command);
            }
            if taken < room && commands.size_bytes() < FULL_BYTES {
                next = self.ready_command();
            }
        }
        self.queue(commands, group.format, deadline);
    }

    fn ready_command(&mut self) -> Option<A::Command> {
        // The size of a piece limits this work, and the next poll has the real waker.
        let command = unconstrained(self.input.as_mut()?.next()).now_or_never()?;
        self.input.take_if(|_| command.is_none());
        command
    }

    fn queue(&mut self, commands: Commands, format: FormatNumber, deadline: Instant) {
        let len = commands.len();
        let size_bytes = commands.size_bytes();
        if len > 0 {
            self.len += len;
            self.size_bytes += size_bytes;
            self.pieces.push_back(Piece::Queued { len, size_bytes, format, deadline });
            self.ticket.extend(commands, format, deadline);
        }
    }

    /// Removes the oldest command, which was queued, and returns its format.
    #[inline]
    fn pop_queued(&mut self) -> FormatNumber {
        let Some(Piece::Queued { len, size_bytes, format, .. }) = self.pieces.front_mut() else {
            unreachable!("each result has its command")
        };
        let format = *format;
        *len -= 1;
        if *len == 0 {
            self.size_bytes -= *size_bytes;
            self.pieces.pop_front();
        }
        format
    }

    #[inline]
    fn conclude_refused(&mut self, outcomes: &mut Vec<Outcome<A>>) {
        while let Some(Piece::Refused(reason)) =
            self.pieces.pop_front_if(|piece| matches!(piece, Piece::Refused(_)))
        {
            outcomes.push(Err(reason.into()));
        }
    }

    /// A stream takes no command after a failure. A list goes on.
    fn end_stream(&mut self) {
        self.input.take_if(|_| self.list_deadline.is_none());
    }
}
