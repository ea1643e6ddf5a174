//! The stored form of the timers: a map from a millisecond to a map from a number to a command.
//!
//! Bincode allows no new field. So the two highest bits of a number say that its timer waits for a time of day, and
//! that it has failed. Memory has flat maps instead, because a map for each millisecond takes a whole node of a tree.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Queues, TimerId};

const FAILED: u64 = 1 << 62;

/// The timers of one millisecond.
struct SameTime<'a, C>(&'a [(TimerId, &'a C)]);

/// The entries of a map.
struct Entries<V>(Vec<(u64, V)>);

struct EntriesVisitor<V>(PhantomData<V>);

impl<C: Serialize> Serialize for Queues<C> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let waiting = self.waiting.iter().flatten().map(|(timer, command)| (*timer, command));
        let marked = |timer: &TimerId| TimerId { number: timer.number | FAILED, ..*timer };
        let failed = self.failed.iter().map(|(timer, command)| (marked(timer), command));
        let mut all = Vec::from_iter(waiting.chain(failed));
        all.sort_by_key(|(timer, _)| *timer);
        let times = || all.chunk_by(|(one, _), (next, _)| one.at_ms == next.at_ms);
        let mut map = serializer.serialize_map(Some(times().count()))?;
        for timers in times() {
            map.serialize_entry(&timers[0].0.at_ms, &SameTime(timers))?;
        }
        map.end()
    }
}

impl<C: Serialize> Serialize for SameTime<'_, C> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(timer, command)| (timer.number, command)))
    }
}

impl<'de, C: Deserialize<'de>> Deserialize<'de> for Queues<C> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut queues = Self::new();
        for (at_ms, Entries(commands)) in Entries::deserialize(deserializer)?.0 {
            for (number, command) in commands {
                let timer = TimerId { at_ms, number: number & !FAILED };
                let queue =
                    if number & FAILED == 0 { queues.of(timer) } else { &mut queues.failed };
                queue.insert(timer, command);
            }
        }
        Ok(queues)
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Entries<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(EntriesVisitor(PhantomData))
    }
}

impl<'de, V: Deserialize<'de>> Visitor<'de> for EntriesVisitor<V> {
    type Value = Entries<V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Entries<V>, M::Error> {
        let mut entries = Vec::with_capacity(1);
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Entries(entries))
    }
}
