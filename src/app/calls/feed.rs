//! Feeds the commands of a list or a stream to their session, in pieces that keep their order.
//!
//! Each piece has a task of its own, so a caller that stops polling delays nobody. Before format 4, the
//! table does not enforce the order. A list then has one piece in flight, and a stream one command.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::pin::Pin;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use kontiki_driver::App;
use kontiki_driver::protocol::{Format, FormatNumber, Prepared};
use kontiki_driver::sessions::client::{Commands, Sequence};
use kontiki_driver::threshold::Threshold;
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::Instant;

use super::pace::Pace;
use super::{Destination, Outcome, certain_facts, decode, encode, execute};
use crate::app::service::Serving;
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::{Batches, ChainSender, Ticket};

/// The most commands of one list or stream that are in flight, their size, and the number of their pieces.
const COMMANDS_MAX: Threshold = Threshold { usual: 8192, shrunk: 100 };
const BYTES_MAX: Threshold = Threshold { usual: 16 << 20, shrunk: 16 << 10 };
const PIECES_MAX: usize = 64;
/// The most commands in one piece.
const PIECE_COMMANDS_MAX: Threshold = Threshold { usual: 1024, shrunk: 7 };

struct Feed<'a, A, S> {
    to: &'a dyn Destination,
    /// `None` once no further command is taken.
    input: Option<Pin<Box<S>>>,
    limit: Limit,
    chain: ChainSender,
    /// `None` before the first piece, which alone waits until the format is certain.
    format: Option<FormatNumber>,
    pieces: VecDeque<Piece>,
    /// The commands in those pieces, and their size.
    len: usize,
    size_bytes: usize,
    /// The length of the piece that has ended last. The next is probably as long.
    last_len: usize,
    app: PhantomData<fn(A)>,
}

enum Limit {
    /// All commands of a list have one deadline.
    List(Instant),
    Stream(Pace),
}

/// Consecutive commands that were taken.
struct Piece {
    /// `None` if no command has left.
    ticket: Option<Ticket>,
    /// The commands that were refused before they left, by position.
    refusals: VecDeque<(usize, NotExecuted)>,
    len: usize,
    size_bytes: usize,
    format: Format,
    left_at: Instant,
    /// The commands in flight when it left, with its own.
    in_flight: usize,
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
    let mut feed = Feed::<A, _>::new(to, stream::iter(commands), Limit::List(to.deadline()));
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
    let pace = Pace::new(to.deadline() - Instant::now());
    let feed = Feed::<A, S>::new(to, commands, Limit::Stream(pace));
    Box::pin(stream::unfold(feed, next_outcomes).flat_map(stream::iter))
}

async fn next_outcomes<A: App, S: Stream<Item = A::Command>>(
    mut feed: Feed<'_, A, S>,
) -> Option<(Vec<Outcome<A>>, Feed<'_, A, S>)> {
    let mut outcomes = Vec::new();
    feed.next(&mut outcomes).await.then_some((outcomes, feed))
}

impl<'a, A: App, S: Stream<Item = A::Command>> Feed<'a, A, S> {
    fn new(to: &'a dyn Destination, input: S, limit: Limit) -> Self {
        let sequence = match limit {
            Limit::List(_) => Sequence::List,
            Limit::Stream(_) => Sequence::Stream,
        };
        Self {
            to,
            input: Some(Box::pin(input)),
            limit,
            chain: ChainSender::new(sequence),
            format: None,
            pieces: VecDeque::new(),
            len: 0,
            size_bytes: 0,
            last_len: 0,
            app: PhantomData,
        }
    }

    /// Takes commands until the oldest piece has ended, and appends its outcomes. Returns false at the end.
    async fn next(&mut self, outcomes: &mut Vec<Outcome<A>>) -> bool {
        loop {
            let has_room = self.room() > 0;
            let input = self.input.as_mut().filter(|_| has_room);
            let command = tokio::select! {
                biased;
                Some(command) = async { Some(input?.next().await) } => command,
                Some(()) = wait_for(self.pieces.front()) => break,
                else => return false,
            };
            match command {
                Some(first) => self.take(first).await,
                None => self.input = None,
            }
        }
        self.conclude_oldest(outcomes).await;
        true
    }

    /// Returns the number of commands that the next piece may have.
    fn room(&self) -> usize {
        let is_ordered = self.format.is_some_and(FormatNumber::has_order_and_keys);
        let commands_max = match &self.limit {
            _ if self.pieces.len() >= PIECES_MAX || self.size_bytes >= BYTES_MAX.get() => 0,
            Limit::List(_) if !is_ordered && !self.pieces.is_empty() => 0,
            Limit::Stream(_) if !is_ordered => 1,
            Limit::List(_) => COMMANDS_MAX.get(),
            Limit::Stream(pace) => pace.limit().min(COMMANDS_MAX.get()),
        };
        commands_max.saturating_sub(self.len).min(PIECE_COMMANDS_MAX.get())
    }

    fn deadline(&self) -> Instant {
        match self.limit {
            Limit::List(deadline) => deadline,
            Limit::Stream(_) => self.to.deadline(),
        }
    }

    /// Sends a piece with this command, and with those that are ready after it.
    async fn take(&mut self, first: A::Command) {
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
                let mut piece = Piece::new(Format::NEWEST);
                piece.refuse(late.err().unwrap_or_else(|| to.batches().obstacle()));
                self.input = None;
                return self.add(piece);
            }
        };
        self.format = Some(group.format);
        let mut piece = Piece::new(group.format.values());
        let mut commands = Commands::default();
        let mut prepared = Prepared::default();
        let mut next = Some(first);
        let room = self.room();
        while let Some(command) = next.take() {
            let checked = match encode::<A>(to, None, command, &mut prepared, group.format.values())
            {
                Ok(needed) => match to.check(needed, &prepared, group, deadline) {
                    Some(checking) => checking.await.map_err(Box::new),
                    None => Ok(()),
                },
                Err(reason) => Err(reason),
            };
            if let Err(reason) = checked {
                piece.refuse(*reason);
                self.input.take_if(|_| matches!(self.limit, Limit::Stream(_)));
            } else {
                let command = prepared.encoded();
                if Batches::is_enough(command) && piece.len > 0 {
                    // A large command is not copied, and does not make a request too large for others.
                    self.send(piece, std::mem::take(&mut commands), group, deadline);
                    piece = Piece::new(group.format.values());
                } else if commands.len() == 1 {
                    commands.reserve(self.expected_bytes(command, room));
                }
                commands.append(command);
                piece.len += 1;
            }
            if piece.len < room && !Batches::is_enough(&commands) {
                next = self.ready_command();
            }
        }
        self.send(piece, commands, group, deadline);
    }

    /// Estimates the size of the rest of a piece from one of its commands.
    fn expected_bytes(&self, command: &Commands, room: usize) -> usize {
        let announced = self.input.as_ref().map_or(0, |input| input.size_hint().0);
        let following = announced.max(self.last_len).min(room);
        ((1 + following) * command.size_bytes()).min(Batches::ENOUGH_BYTES)
    }

    fn ready_command(&mut self) -> Option<A::Command> {
        // The size of a piece limits this work, and the next poll has the real waker.
        let command = unconstrained(self.input.as_mut()?.next()).now_or_never()?;
        self.input.take_if(|_| command.is_none());
        command
    }

    fn send(&mut self, mut piece: Piece, commands: Commands, group: Serving, deadline: Instant) {
        piece.size_bytes = commands.size_bytes();
        if !commands.is_empty() {
            let batches = self.to.batches();
            piece.ticket =
                Some(batches.submit_piece(commands, &mut self.chain, group.format, deadline));
        }
        self.add(piece);
    }

    fn add(&mut self, piece: Piece) {
        self.len += piece.len;
        self.size_bytes += piece.size_bytes;
        self.pieces.push_back(Piece { in_flight: self.len, ..piece });
    }

    async fn conclude_oldest(&mut self, outcomes: &mut Vec<Outcome<A>>) {
        let mut piece = self.pieces.pop_front().expect("it has ended");
        self.len -= piece.len;
        self.last_len = piece.len;
        self.size_bytes -= piece.size_bytes;
        if let Limit::Stream(pace) = &mut self.limit {
            pace.on_ended(piece.in_flight, piece.left_at.elapsed());
        }
        outcomes.reserve(piece.len);
        let mut offset = 0;
        for position in 0..piece.len {
            if let Some((_, reason)) = piece.refusals.pop_front_if(|(at, _)| *at == position) {
                outcomes.push(Err(reason.into()));
                continue;
            }
            let end = piece.ticket.as_ref().expect("the command has left").end(offset);
            offset += 1;
            let panicked = decode::<A>(piece.format, end).map(|outcome| outcomes.push(outcome));
            if let Err(index) = panicked {
                outcomes.push(Err(self.to.reject(index, self.deadline()).await));
            }
            let is_lost =
                end.is_err() || matches!(outcomes.last(), Some(Err(ExecuteError::Unknown)));
            self.input.take_if(|_| is_lost && matches!(self.limit, Limit::Stream(_)));
        }
    }
}

impl Piece {
    fn new(format: Format) -> Self {
        let refusals = VecDeque::new();
        Self {
            ticket: None,
            refusals,
            len: 0,
            size_bytes: 0,
            format,
            left_at: Instant::now(),
            in_flight: 0,
        }
    }

    fn refuse(&mut self, reason: NotExecuted) {
        self.refusals.push_back((self.len, reason));
        self.len += 1;
    }
}

/// Waits until the piece has ended, if there is one.
async fn wait_for(piece: Option<&Piece>) -> Option<()> {
    if let Some(ticket) = &piece?.ticket {
        ticket.wait().await;
    }
    Some(())
}
