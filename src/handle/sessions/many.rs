//! Submits the many commands of one caller in few pieces.

use std::collections::VecDeque;
use std::iter::Chain;
use std::slice::Iter;
use std::sync::Arc;

use kontiki_driver::sessions::client::Commands;
use tokio::time::Instant;

use super::attempts::End;
use super::batches::{Batches, Ticket, call_size};
use crate::engine::batching::ENOUGH_BYTES;

/// The commands of one caller. [Push](Self::push) them all, then wait for their [ends](Self::ends).
pub(crate) struct Many<'a> {
    batches: &'a Arc<Batches>,
    deadline: Instant,
    /// The commands that are not submitted yet.
    piece: Commands,
    tickets: VecDeque<Ticket>,
    /// The ends of the pieces whose tickets were returned.
    ends: Vec<End>,
}

impl<'a> Many<'a> {
    pub(crate) fn new(batches: &'a Arc<Batches>, deadline: Instant) -> Self {
        Self {
            batches,
            deadline,
            piece: Commands::default(),
            tickets: VecDeque::new(),
            ends: Vec::new(),
        }
    }

    /// Takes one command, which so many others follow.
    #[inline]
    pub(crate) fn push(&mut self, command: &mut Commands, following: usize) {
        let size_bytes = command.size_bytes();
        if call_size(command).is_enough() {
            self.submit();
        } else if self.piece.is_empty() {
            self.piece.reserve(size_bytes + (following * size_bytes).min(ENOUGH_BYTES));
        }
        self.piece.append(command);
        if call_size(&self.piece).is_enough() {
            self.submit();
        }
    }

    /// Waits until all commands have ended, and returns their ends in order.
    pub(crate) async fn ends(&mut self) -> Chain<Iter<'_, End>, Iter<'_, End>> {
        self.submit();
        // The next batch waits for those who hold the tickets of the last one, and may have our next piece.
        while self.tickets.len() > 1 {
            self.ends.extend_from_slice(self.tickets[0].ends().await);
            self.tickets.pop_front();
        }
        let last = match self.tickets.front() {
            Some(ticket) => ticket.ends().await,
            None => &[],
        };
        self.ends.iter().chain(last)
    }

    fn submit(&mut self) {
        if !self.piece.is_empty() {
            self.tickets.push_back(self.batches.submit(&mut self.piece, self.deadline));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use kontiki_driver::sessions::{Answer, Frame, Outcome, Request};
    use kontiki_platform::Boxed;

    use super::*;
    use crate::engine::batching::Batching;
    use crate::engine::config::Callers;
    use crate::error::ExecuteError;
    use crate::handle::sessions::{Route, Unanswered};

    /// A group that responds at once, with the command.
    struct Mirror;

    impl Route for Mirror {
        fn now(&self) -> kontiki_core::Instant {
            kontiki_core::Instant(0)
        }

        fn root_clock_ms(&self) -> Option<u64> {
            None
        }

        fn spawn(&self, task: Boxed<'static, ()>) {
            kontiki_platform::spawn(task);
        }

        fn propose(
            &self,
            entries: Vec<Bytes>,
            _: Duration,
            _: Instant,
        ) -> Boxed<'_, Vec<Result<Answer, Unanswered>>> {
            let outcomes = entries.into_iter().map(|entry| match Frame::decode(&entry) {
                Some(Frame { request: Request::Execute { command, .. }, .. }) => {
                    Outcome::Executed(command)
                }
                _ => Outcome::Opened(1),
            });
            Box::pin(async {
                outcomes.map(|outcome| Ok(Answer { clock_ms: 0, outcome })).collect()
            })
        }

        fn error_of(&self, _: Unanswered) -> ExecuteError {
            ExecuteError::Unknown
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_piece_does_not_wait_for_its_own_caller() {
        let batches = Batches::new(Arc::new(Mirror), Batching::new(Callers::Local));
        let start = Instant::now();
        let commands = [vec![1; ENOUGH_BYTES], vec![2]];
        let mut many = Many::new(&batches, start + Duration::from_secs(1));
        commands.iter().for_each(|command| many.push(&mut Commands::one(&[], command), 0));
        let ends: Vec<_> = many.ends().await.cloned().collect();
        assert!(ends == commands.map(|command| Ok(Outcome::Executed(command.into()))));
        assert_eq!(start.elapsed(), Duration::ZERO);
    }
}
