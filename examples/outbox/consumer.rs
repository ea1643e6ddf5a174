//! Stands for the system that receives a feed, such as a database. Each method is one of its transactions.

use std::cmp::Ordering;

use super::feed::{Page, Position};

/// The events are stored with their positions, so a sender always knows where to continue.
pub struct Consumer<E> {
    /// The highest fencing token so far.
    token: u64,
    pub events: Vec<(Position, E)>,
    /// The events that a restore has taken back. A real consumer compensates for them.
    pub undone: Vec<(Position, E)>,
}

impl<E> Default for Consumer<E> {
    fn default() -> Self {
        Self { token: 0, events: Vec::new(), undone: Vec::new() }
    }
}

impl<E> Consumer<E> {
    /// Shuts out the senders with lower tokens, and returns the position of the last event.
    pub fn resume(&mut self, token: u64) -> Result<Position, &'static str> {
        if token < self.token {
            return Err("a later leader delivers the events");
        }
        self.token = token;
        Ok(self.events.last().map(|(position, _)| *position).unwrap_or_default())
    }

    /// Takes the page for the position from `resume`. Returns the position up to which the feed is delivered,
    /// or `None` if the consumer has gone back and needs another page.
    pub fn receive(&mut self, token: u64, page: Page<E>) -> Result<Option<Position>, &'static str> {
        match page.after.cmp(&self.resume(token)?) {
            Ordering::Equal => {
                self.events.extend(page.events);
                self.resume(token).map(Some)
            }
            Ordering::Less => {
                let kept = self.events.partition_point(|(position, _)| *position <= page.after);
                self.undone.extend(self.events.drain(kept..));
                Ok(None)
            }
            Ordering::Greater => Err(
                "the feed has removed events that this consumer lacks; rebuild it from the state",
            ),
        }
    }
}
