//! An index from keys to watches, so that the cost of an event depends only on the watches that it
//! concerns.

use std::collections::HashMap;

use super::ranges::{End, Key, Ranges};

/// The number of a watch on this node.
pub(super) type Slot = usize;

/// The keys of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    One(Key),
    Range(Key, End),
}

impl Keys {
    /// Decodes the keys of a request. Returns `None` if the range is empty.
    pub fn new(key: &[u8], range_end: &[u8]) -> Option<Self> {
        // As in etcd, an empty key means the first possible key.
        let key = if key.is_empty() { &[0] } else { key };
        match range_end {
            [] => Some(Self::One(key.into())),
            [0] => Some(Self::Range(key.into(), End::Unbounded)),
            _ if range_end <= key => None,
            _ => Some(Self::Range(key.into(), End::Before(range_end.into()))),
        }
    }
}

/// The watches of the same keys.
#[derive(Debug, Default)]
pub(super) struct Watchers(Vec<u32>);

impl Watchers {
    pub fn iter(&self) -> impl Iterator<Item = Slot> {
        self.0.iter().map(|slot| *slot as Slot)
    }

    /// Adds a watch, and returns its position.
    fn add(&mut self, slot: Slot) -> usize {
        // Four billion watches do not fit into memory.
        self.0.push(u32::try_from(slot).unwrap_or(u32::MAX));
        self.0.len() - 1
    }

    /// Removes the watch at `place`. Returns the watch that was moved to this position, if any.
    fn remove(&mut self, place: usize) -> Option<Slot> {
        self.0.swap_remove(place);
        self.0.get(place).map(|moved| *moved as Slot)
    }
}

/// The watches of a node by key.
pub(super) struct Index {
    exact: HashMap<Key, Watchers>,
    ranges: Ranges,
}

impl Index {
    pub fn new() -> Self {
        Self { exact: HashMap::new(), ranges: Ranges::new() }
    }

    /// Adds a watch, and returns the position that is needed to remove it.
    pub fn add(&mut self, keys: &Keys, slot: Slot) -> usize {
        match keys {
            Keys::One(key) => self.exact.entry(key.clone()).or_default().add(slot),
            Keys::Range(start, end) => {
                if let Some(watchers) = self.ranges.watchers(start, end) {
                    return watchers.add(slot);
                }
                let mut watchers = Watchers::default();
                let place = watchers.add(slot);
                self.ranges.add(start.clone(), end.clone(), watchers);
                place
            }
        }
    }

    /// Removes the watch at this position. Returns the watch that was moved there, if any.
    pub fn remove(&mut self, keys: &Keys, place: usize) -> Option<Slot> {
        match keys {
            Keys::One(key) => {
                let watchers = self.exact.get_mut(key)?;
                let moved = watchers.remove(place);
                if watchers.0.is_empty() {
                    self.exact.remove(key);
                }
                moved
            }
            Keys::Range(start, end) => {
                let watchers = self.ranges.watchers(start, end)?;
                let moved = watchers.remove(place);
                if watchers.0.is_empty() {
                    self.ranges.remove(start, end);
                }
                moved
            }
        }
    }

    /// Calls `found` once for each watch of this key.
    pub fn for_each_watch(&self, key: &[u8], mut found: impl FnMut(Slot)) {
        if let Some(watchers) = self.exact.get(key) {
            watchers.iter().for_each(&mut found);
        }
        self.ranges.containing(key, &mut found);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn word() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(0_u8..4, 0..4)
    }

    proptest! {
        /// Compares the index with a linear search through all watches.
        #[test]
        fn finds_exactly_the_watches_of_a_key(
            steps in prop::collection::vec((any::<bool>(), word(), word()), 1..120),
            lookups in prop::collection::vec(word(), 1..20),
        ) {
            let (mut index, mut all) = (Index::new(), Vec::<Option<(Keys, usize)>>::new());
            for (is_new, key, end) in steps {
                if is_new || all.is_empty() {
                    let Some(keys) = Keys::new(&key, &end) else { continue };
                    let place = index.add(&keys, all.len());
                    all.push(Some((keys, place)));
                } else {
                    let slot = key.iter().map(|byte| usize::from(*byte)).sum::<usize>() % all.len();
                    let Some((keys, place)) = all[slot].take() else { continue };
                    if let Some(moved) = index.remove(&keys, place) {
                        all[moved].as_mut().expect("the moved watch exists").1 = place;
                    }
                }
            }
            for key in lookups {
                let holds = |keys: &Keys| match keys {
                    Keys::One(one) => one[..] == key[..],
                    Keys::Range(start, End::Before(end)) => start[..] <= key[..] && key[..] < end[..],
                    Keys::Range(start, End::Unbounded) => start[..] <= key[..],
                };
                let expected: Vec<Slot> = all
                    .iter()
                    .enumerate()
                    .filter(|(_, watch)| watch.as_ref().is_some_and(|(keys, _)| holds(keys)))
                    .map(|(slot, _)| slot)
                    .collect();
                let mut found = Vec::new();
                index.for_each_watch(&key, |slot| found.push(slot));
                found.sort_unstable();
                prop_assert_eq!(found, expected);
            }
        }
    }

    #[test]
    fn decodes_ranges_like_etcd() {
        let key = |text: &str| Key::from(text.as_bytes());
        assert_eq!(Keys::new(b"a", b""), Some(Keys::One(key("a"))));
        assert_eq!(Keys::new(b"", b""), Some(Keys::One(key("\0"))));
        assert_eq!(Keys::new(b"", b"\0"), Some(Keys::Range(key("\0"), End::Unbounded)));
        assert_eq!(Keys::new(b"a", b"b"), Some(Keys::Range(key("a"), End::Before(key("b")))));
        assert_eq!(Keys::new(b"b", b"a"), None);
        assert_eq!(Keys::new(b"a", b"a"), None);
    }
}
