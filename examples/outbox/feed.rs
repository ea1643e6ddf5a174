//! A feed of events in a table, which changes atomically with the rest of a state.
//!
//! A counter cannot name an event, and neither can `Context::index`: a restore takes both back, and a consumer
//! would skip the new events as known. So a position also has the term, which a restore raises. Each page names
//! the position that it continues, and the consumer compares that with its own:
//!
//! | `page.after` is | meaning |
//! |---|---|
//! | equal | the page has the next events |
//! | lower | a restore has undone the consumer's events after that position |
//! | higher | the feed has removed events that the consumer lacks |
//!
//! Read pages linearizably, because a replica that is behind looks like a restored one.

use kontiki::{Context, Table, Tables};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The most events that one call reads or removes.
const PAGE_MAX: usize = 1000;

/// The term in which an event was added, and its number.
pub type Position = (u64, u64);

/// The ends of a feed. Its events are in a table.
#[derive(Default, Serialize, Deserialize)]
pub struct Feed {
    pub last: Position,
    removed: Position,
}

#[derive(Serialize, Deserialize)]
pub struct Page<E> {
    pub after: Position,
    pub events: Vec<(Position, E)>,
}

impl Feed {
    pub fn count(&self) -> u64 {
        self.last.1 - self.removed.1
    }

    pub fn push<E: Serialize + DeserializeOwned>(
        &mut self,
        tables: &mut Tables,
        context: &Context,
        event: &E,
    ) {
        self.last = (context.term.0, self.last.1 + 1);
        tables.insert(events(), self.last, event);
    }

    /// Removes the oldest events up to a number, and at most one page of them.
    pub fn remove<E: DeserializeOwned>(&mut self, tables: &mut Tables, number: u64) {
        let oldest = tables.range(events::<E>(), self.removed..).map(|(position, _)| position);
        let due: Vec<_> =
            oldest.take_while(|position| position.1 <= number).take(PAGE_MAX).collect();
        for position in due {
            tables.remove(events::<E>(), position);
            self.removed = position;
        }
    }

    /// Returns the page for a consumer whose last event is `seen`.
    pub fn page<E: DeserializeOwned>(&self, tables: &Tables, seen: Position) -> Page<E> {
        let known = tables.range(events::<E>(), ..=seen).next_back();
        let after = known.map_or(self.removed, |(position, _)| position);
        let later = tables.range(events(), (after.0, after.1 + 1)..);
        Page { after, events: later.take(PAGE_MAX).collect() }
    }
}

fn events<E>() -> Table<Position, E> {
    Table::new("feed")
}
