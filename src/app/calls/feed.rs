//! Feeds the commands of a list or a stream to the queue of their session, and decodes their outcomes.
//!
//! The queue sends the commands by itself, so a caller that stops polling delays nobody.

use std::collections::VecDeque;
use std::mem;
use std::pin::Pin;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use kontiki_driver::App;
use kontiki_driver::sessions::linger::FULL_BYTES;
use kontiki_driver::sessions::queue::{Commands, Sequence};
use kontiki_driver::threshold::Threshold;
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::Instant;

use super::{CallResult, Destination, buffer, decode, encode, execute, facts};
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::Ticket;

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

struct Feed<'a, S> {
    to: &'a dyn Destination,
    /// `None` once no further command is taken.
    input: Option<Pin<Box<S>>>,
    /// The deadline of all commands of a list. `None` for a stream.
    list_deadline: Option<Instant>,
    ticket: Ticket<'a>,
    /// The commands that have no outcome yet. An error stands for one command that has failed its checks.
    pieces: VecDeque<Result<Piece, NotExecuted>>,
    /// The number of commands that have an outcome.
    ended: usize,
}

/// Consecutive commands that were queued together.
struct Piece {
    len: usize,
    size_bytes: usize,
    deadline: Instant,
}

pub(crate) async fn execute_many<A: App>(
    to: &dyn Destination,
    commands: Vec<A::Command>,
) -> Vec<CallResult<A>> {
    let commands = match <[_; 1]>::try_from(commands) {
        // It can share a batch with other callers.
        Ok([only]) => return vec![execute::<A>(to, None, only).await],
        Err(commands) => commands,
    };
    let count = commands.len();
    let mut outcomes = Vec::with_capacity(count);
    let mut feed = Feed::new(to, stream::iter(commands), Some(to.sender().home.deadline()));
    while feed.next::<A>(&mut outcomes).await {}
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
) -> impl Stream<Item = CallResult<A>> + Unpin + use<'_, A, S> {
    let pieces = stream::unfold(Feed::new(to, commands, None), |mut feed| async {
        let mut outcomes = Vec::new();
        feed.next::<A>(&mut outcomes).await.then_some((outcomes, feed))
    });
    Box::pin(pieces.flat_map(stream::iter))
}

impl<'a, S: Stream> Feed<'a, S> {
    fn new(to: &'a dyn Destination, input: S, list_deadline: Option<Instant>) -> Self {
        let sequence = if list_deadline.is_some() { Sequence::List } else { Sequence::Stream };
        let ticket = Ticket::new(to.sender(), sequence);
        let input = Some(Box::pin(input));
        Self { to, input, list_deadline, ticket, pieces: VecDeque::new(), ended: 0 }
    }

    /// Takes commands until the oldest one has ended, and appends the new outcomes. Returns false at the end.
    async fn next<A: App<Command = S::Item>>(&mut self, outcomes: &mut Vec<CallResult<A>>) -> bool {
        let results = loop {
            let deadline = match self.pieces.front() {
                Some(Err(_)) => break Vec::new(),
                first => first.and_then(|piece| piece.as_ref().ok()).map(|piece| piece.deadline),
            };
            let len = self.pieces.iter().flatten().map(|piece| piece.len).sum();
            let room = self.room(len);
            let input = self.input.as_mut().filter(|_| room > 0);
            let command = tokio::select! {
                biased;
                Some(command) = async { Some(input?.next().await) } => command,
                Some(results) = async { Some(self.ticket.receive(len, deadline?).await) } => break results,
                else => return false,
            };
            match command {
                Some(first) => self.take::<A>(first, room, len).await,
                None => self.input = None,
            }
        };
        outcomes.reserve(results.len());
        self.ended += results.len();
        let mut results = results.into_iter();
        loop {
            while let Some(Err(reason)) = self.pieces.pop_front_if(|piece| piece.is_err()) {
                outcomes.push(Err(reason.into()));
            }
            let (Some(Ok(piece)), Some(result)) = (self.pieces.front_mut(), results.next()) else {
                return true;
            };
            piece.len -= 1;
            if piece.len == 0 {
                self.pieces.pop_front();
            }
            let is_lost = result.is_err();
            let outcome = match result {
                Ok(response) => decode::<A>(self.to, &response),
                Err(failure) => Ok(Err(failure.explain(&*self.to.sender().route))),
            };
            if let Err(panicked) = outcome.map(|outcome| outcomes.push(outcome)) {
                outcomes.push(Err(self.to.reject(panicked, self.deadline()).await));
            }
            if is_lost || matches!(outcomes.last(), Some(Err(ExecuteError::Unknown))) {
                self.end_stream();
            }
        }
    }

    /// Returns the number of commands that the next piece may have, while `len` ones have no outcome.
    fn room(&mut self, len: usize) -> usize {
        let size_bytes: usize = self.pieces.iter().flatten().map(|piece| piece.size_bytes).sum();
        let commands_max = match self.list_deadline {
            _ if self.pieces.len() >= PIECES_MAX || size_bytes >= BYTES_MAX.get() => 0,
            Some(_) => usize::MAX,
            None => self.ticket.share().min(SLOW_START * self.ended).max(1),
        };
        commands_max.min(COMMANDS_MAX.get()).saturating_sub(len).min(PIECE_COMMANDS_MAX.get())
    }

    fn deadline(&self) -> Instant {
        self.list_deadline.unwrap_or_else(|| self.to.sender().home.deadline())
    }

    /// Queues this command behind `len` others, and up to `room` in all of those that are ready after it.
    async fn take<A: App<Command = S::Item>>(&mut self, first: S::Item, room: usize, len: usize) {
        consume_budget().await;
        let to = self.to;
        let deadline = self.deadline();
        let group = match facts(to, deadline).await {
            Ok(group) if Instant::now() < deadline => group,
            late => {
                self.input = None;
                let reason = late.err().unwrap_or_else(|| to.sender().route.explain(None));
                return self.pieces.push_back(Err(reason));
            }
        };
        let mut commands = Commands::default();
        let mut prepared = buffer(to);
        let mut next = Some(first);
        for taken in 1..=room {
            let Some(command) = next.take() else { break };
            let checked = match encode::<A>(None, command, &mut prepared, to.entry_bytes_max()) {
                Ok(needed) => match to.check(needed, &prepared, group, deadline) {
                    Some(checking) => checking.await.map_err(Box::new),
                    None => Ok(()),
                },
                Err(reason) => Err(reason),
            };
            let command = prepared.encoded();
            // A large command is not copied, and does not make a request too large for others.
            if checked.is_err() || command.size_bytes() >= FULL_BYTES {
                self.queue(mem::take(&mut commands), deadline);
            }
            if let Err(reason) = checked {
                self.pieces.push_back(Err(*reason));
                self.end_stream();
            } else {
                if commands.len() == 1 {
                    // Growing step by step would copy the piece. It is probably as long as earlier ones.
                    let announced = self.input.as_ref().map_or(0, |input| input.size_hint().0);
                    let expected = announced.max(len).saturating_add(1).min(room);
                    commands.reserve((expected * command.size_bytes()).min(FULL_BYTES));
                }
                commands.append(command);
            }
            if taken < room && commands.size_bytes() < FULL_BYTES {
                next = self.ready_command();
            }
        }
        self.queue(commands, deadline);
    }

    fn ready_command(&mut self) -> Option<S::Item> {
        // The size of a piece limits this work, and the next poll has the real waker.
        let command = unconstrained(self.input.as_mut()?.next()).now_or_never()?;
        self.input.take_if(|_| command.is_none());
        command
    }

    fn queue(&mut self, commands: Commands, deadline: Instant) {
        if !commands.is_empty() {
            let size_bytes = commands.size_bytes();
            self.pieces.push_back(Ok(Piece { len: commands.len(), size_bytes, deadline }));
            self.ticket.extend(commands, deadline);
        }
    }

    /// A stream takes no command after a failure. A list goes on.
    fn end_stream(&mut self) {
        self.input.take_if(|_| self.list_deadline.is_none());
    }
}
