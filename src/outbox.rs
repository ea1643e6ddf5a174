//! A change feed: an [`Outbox`] in the state keeps events until a [`relay`] on the leader has
//! delivered them to a [`Consumer`], such as a database or a search index.
//!
//! Invariant: a consumer gets an event only if its own last event is the one before it. Otherwise
//! it is rewound, or rebuilt from the state. So it has each event once and in order, also after a
//! failover, a restore or the loss of its data.
//!
//! The page `docs/embed/outbox.md` in the repository shows a complete service.

mod consumer;
mod gauge;
mod relay;

use std::collections::VecDeque;

use kontiki_driver::sessions::{Context, has_time_of_day};
use serde::{Deserialize, Serialize};

use crate::error::error_from;
pub use consumer::{Consumer, ConsumerError, Review};
pub use relay::relay;

/// The capacity that an outbox takes with its first event, unless it has one. A single stream has up to 16,384
/// commands in flight, which no acknowledgement can overtake.
const DEFAULT_CAPACITY: u64 = 100_000;
/// The capacity until then. The logs of 0.1 rely on this value.
const UNSET_CAPACITY: u64 = 10_000;

/// A bounded queue of events that wait for their delivery. Keep it in a field of the state, so that
/// an event is added atomically with the change that it reports. The events stay in memory. Each consumer needs
/// an outbox of its own.
///
/// ```
/// use kontiki::outbox::{Outbox, OutboxFull, Position};
///
/// let context = kontiki::Context::default();
/// let mut outbox = Outbox::with_capacity(1);
/// let first = outbox.push(&context, "paid")?;
/// assert_eq!(outbox.push(&context, "shipped"), Err(OutboxFull));
/// assert_eq!(outbox.page(Position::default(), 10).map(|page| page.last()), Ok(first));
/// outbox.acknowledge(first);
/// assert!(outbox.is_empty());
/// # Ok::<(), OutboxFull>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(alias("change feed", "CDC", "transactional outbox"))]
pub struct Outbox<E> {
    /// `None` by default, so that a release can add an outbox without differing from the release before it.
    capacity: Option<u64>,
    /// The position of the last event that was removed.
    removed: Position,
    /// The events after `removed`, with consecutive numbers.
    events: VecDeque<(Position, E)>,
}

/// The id of an event, and of the history up to it. The default precedes the first event.
///
/// A number alone would not do, because a restore repeats numbers. Positions grow within one history.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position {
    /// The [term](Context::term) of the command that has added the event. A restore raises it.
    pub term: u64,
    /// The number of events up to this one.
    pub number: u64,
    /// A checksum of the indexes and times of those events, which tells the histories of two groups apart.
    pub check: u32,
}

/// Consecutive events of an [`Outbox`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Page<E> {
    /// The position before the first event.
    pub after: Position,
    /// The events, the oldest first.
    pub events: Vec<(Position, E)>,
}

/// The reason why an [`Outbox`] cannot continue from the position of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Gap {
    /// A restore has undone the consumer's events after this position.
    #[error("a restore has undone events of the consumer; rewind it, or rebuild it from the state")]
    Undone(Position),
    /// The outbox has removed events that the consumer lacks, or the consumer has those of another group.
    #[error("the outbox lacks the events that the consumer needs; rebuild it from the state")]
    Missing,
    /// A leader that had diverged may have delivered a wrong event. Only a [`Review`] has this reason.
    #[error(
        "a leader that had diverged may have delivered a wrong event; rebuild the consumer from the state"
    )]
    Doubted,
}

/// The refusal of an event by an [`Outbox`] that has reached its capacity. If a response carries it,
/// return false from [`App::uses_key`](crate::App::uses_key).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the outbox is full; check that its consumer runs, and retry later")]
pub struct OutboxFull;

error_from!(Gap, OutboxFull);

/// The methods for `apply`.
impl<E> Outbox<E> {
    /// Returns an empty outbox for at most `capacity` events. The default is 100,000.
    ///
    /// The capacity is part of the replicated state, so the value of the founders stays in force
    /// until a command calls [`set_capacity`](Self::set_capacity).
    pub fn with_capacity(capacity: u64) -> Self {
        Self { capacity: Some(capacity), ..Self::default() }
    }

    /// Changes the capacity. Events beyond it stay until they are delivered.
    pub fn set_capacity(&mut self, capacity: u64) {
        self.capacity = Some(capacity);
    }

    /// Returns the number of events that [`push`](Self::push) still accepts.
    pub fn remaining(&self) -> u64 {
        self.capacity.unwrap_or(UNSET_CAPACITY).saturating_sub(self.len())
    }

    /// Adds an event, and returns its position. Call this before the command changes anything else.
    ///
    /// # Errors
    /// The outbox is full, and is unchanged. Return the error to the caller. The command of a
    /// [timer](crate::Timers) has no caller, so it must schedule itself again.
    pub fn push(&mut self, context: &Context, event: E) -> Result<Position, OutboxFull> {
        if self.remaining() == 0 {
            return Err(OutboxFull);
        }
        Ok(self.append(context, event))
    }

    /// Adds an event, and removes the oldest one if the outbox is full. A consumer that lacks the
    /// removed event is then rebuilt, so a slow consumer holds up no command.
    pub fn force_push(&mut self, context: &Context, event: E) -> Position {
        let is_full = self.remaining() == 0;
        let position = self.append(context, event);
        if is_full {
            self.acknowledge(self.events[0].0);
        }
        position
    }

    /// Removes the events up to a position, which the consumer has stored. Does nothing if they are
    /// removed already, or if the position belongs to another history.
    pub fn acknowledge(&mut self, position: Position) {
        if let Some(count) = self.count_up_to(position) {
            self.events.drain(..count);
            self.removed = position;
        }
    }

    fn append(&mut self, context: &Context, event: E) -> Position {
        if has_time_of_day(context) {
            self.capacity.get_or_insert(DEFAULT_CAPACITY);
        }
        let position = self.last().next(context);
        self.events.push_back((position, event));
        position
    }
}

/// The methods for readers.
impl<E> Outbox<E> {
    /// Returns the number of events that wait for their delivery.
    pub fn len(&self) -> u64 {
        self.events.len() as u64
    }

    /// Returns whether all events are delivered.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Returns the position of the newest event, even if it was removed. A copy of the state that
    /// is taken in the same read has the effects of exactly the events up to that position.
    pub fn last(&self) -> Position {
        self.events.back().map_or(self.removed, |(position, _)| *position)
    }

    /// Returns the events that wait for their delivery, the oldest first.
    pub fn events(&self) -> impl Iterator<Item = &(Position, E)> {
        self.events.iter()
    }

    /// Returns up to `count_max` events for a consumer whose last event is `seen`. Read them
    /// linearizably, because a replica that is behind looks like a restored one.
    ///
    /// # Errors
    /// The events do not continue from `seen`.
    pub fn page(&self, seen: Position, count_max: usize) -> Result<Page<E>, Gap>
    where
        E: Clone,
    {
        let count = self.count_up_to(seen).ok_or_else(|| self.gap_at(seen))?;
        let events = self.events.range(count..).take(count_max).cloned().collect();
        Ok(Page { after: seen, events })
    }

    fn without_events(&self) -> Outbox<()> {
        let events = self.events.iter().map(|(position, _)| (*position, ())).collect();
        Outbox { capacity: self.capacity, removed: self.removed, events }
    }

    /// Returns the number of kept events up to a position, or `None` if no kept event continues from it.
    fn count_up_to(&self, position: Position) -> Option<usize> {
        let count = usize::try_from(position.number.checked_sub(self.removed.number)?).ok()?;
        let own = match count.checked_sub(1) {
            Some(last) => self.events.get(last)?.0,
            None => self.removed,
        };
        (own == position).then_some(count)
    }

    fn gap_at(&self, seen: Position) -> Gap {
        let place = |position: &Position| (position.term, position.number);
        let known = [self.removed].into_iter().chain(self.events.iter().map(|(own, _)| *own));
        // A term has one leader, so only another group has another event in the same place.
        match known.take_while(|own| place(own) <= place(&seen)).last() {
            Some(shared) if place(&shared) < place(&seen) => Gap::Undone(shared),
            _ => Gap::Missing,
        }
    }
}

impl<E> Default for Outbox<E> {
    fn default() -> Self {
        Self { capacity: None, removed: Position::default(), events: VecDeque::new() }
    }
}

impl<E> Page<E> {
    /// Returns the position of a consumer that has stored this page.
    pub fn last(&self) -> Position {
        self.events.last().map_or(self.after, |(position, _)| *position)
    }
}

impl Position {
    /// Returns the position of the next event. Replicas of all releases must compute the same one.
    fn next(self, context: &Context) -> Self {
        let facts = [context.term.0, context.index.0, context.time.as_millis() as u64];
        let mixed = facts.into_iter().fold(u64::from(self.check), |hash, fact| {
            (hash.rotate_left(32) ^ fact).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        });
        Self { term: context.term.0, number: self.number + 1, check: (mixed >> 32) as u32 }
    }
}

#[cfg(test)]
mod tests;
