//! Sets of keys as sorted, disjoint ranges.

use bytes::Bytes;

/// A range of keys: from `start` up to but excluding `end`, or without an end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyRange {
    start: Bytes,
    end: Option<Bytes>,
}

impl KeyRange {
    /// Decodes a key and a range end, as in requests. The range must be valid.
    pub fn new(key: &Bytes, range_end: &Bytes) -> Self {
        let end = match &range_end[..] {
            [] => Some([key, &b"\0"[..]].concat().into()),
            [0] => None,
            _ => Some(range_end.clone()),
        };
        Self { start: key.clone(), end }
    }
}

/// A set of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeySet(Vec<KeyRange>);

impl FromIterator<KeyRange> for KeySet {
    /// Sorts the ranges, and merges those that overlap or touch.
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> Self {
        let mut sorted: Vec<KeyRange> = ranges.into_iter().collect();
        sorted.sort_unstable();
        let mut merged: Vec<KeyRange> = Vec::with_capacity(sorted.len());
        for range in sorted {
            match merged.last_mut() {
                Some(last) if last.end.as_ref().is_none_or(|end| range.start <= *end) => {
                    last.end = match (last.end.take(), range.end) {
                        (Some(a), Some(b)) => Some(a.max(b)),
                        _ => None,
                    };
                }
                _ => merged.push(range),
            }
        }
        Self(merged)
    }
}

/// The end of a range in a [`KeySet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End<'a> {
    Before(&'a [u8]),
    Unbounded,
}

impl KeySet {
    /// Returns the end of the range that contains `key`.
    fn end_of(&self, key: &[u8]) -> Option<End<'_>> {
        let after = self.0.partition_point(|range| range.start[..] <= *key);
        let range = &self.0[after.checked_sub(1)?];
        match &range.end {
            None => Some(End::Unbounded),
            Some(end) if key < &end[..] => Some(End::Before(end)),
            Some(_) => None,
        }
    }
}

/// Returns true if the union of `sets` contains all keys of a request for `key` and `range_end`. An
/// empty range counts as its first key.
pub(super) fn covers<'a>(
    sets: impl Iterator<Item = &'a KeySet> + Clone,
    key: &[u8],
    range_end: &[u8],
) -> bool {
    let wanted = match range_end {
        [] => End::Before(key),
        [0] => End::Unbounded,
        _ => End::Before(range_end),
    };
    let mut from = key;
    loop {
        match sets.clone().filter_map(|set| set.end_of(from)).max() {
            None => return false,
            Some(End::Before(end)) if End::Before(end) < wanted => from = end,
            Some(_) => return true,
        }
    }
}

/// Returns true if the union of `sets` contains all keys of a sorted collection. `first_from` returns
/// its first key that is not before the given one.
///
/// Skips the keys within each range, so the work grows with the ranges and not with the keys.
pub(super) fn covers_all<'a, 'k>(
    sets: impl Iterator<Item = &'a KeySet> + Clone,
    first_from: impl Fn(&[u8]) -> Option<&'k [u8]>,
) -> bool {
    let mut from: &[u8] = &[];
    while let Some(key) = first_from(from) {
        match sets.clone().filter_map(|set| set.end_of(key)).max() {
            None => return false,
            Some(End::Before(end)) => from = end,
            Some(End::Unbounded) => break,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn set(ranges: &[(&'static str, &'static str)]) -> KeySet {
        let range = |(key, end): &(&'static str, &'static str)| {
            KeyRange::new(&Bytes::from_static(key.as_bytes()), &Bytes::from_static(end.as_bytes()))
        };
        ranges.iter().map(range).collect()
    }

    proptest! {
        #[test]
        fn covers_a_collection_if_it_covers_each_key(
            ranges in vec(vec(("[a-d]{1,2}", "[a-e]{0,2}|\\x00"), 0..4), 0..3),
            keys in proptest::collection::btree_set("[a-d]{1,3}", 0..6),
        ) {
            let set = |ranges: &Vec<(String, String)>| -> KeySet {
                let valid = ranges.iter().filter(|(key, end)| end.as_str() < "a" || key < end);
                valid.map(|(key, end)| KeyRange::new(&key.clone().into(), &end.clone().into())).collect()
            };
            let sets: Vec<KeySet> = ranges.iter().map(set).collect();
            let keys = || keys.iter().map(String::as_bytes);
            let expected = keys().all(|key| covers(sets.iter(), key, &[]));
            let found = covers_all(sets.iter(), |from| keys().find(|key| *key >= from));
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn merges_overlapping_and_touching_ranges() {
        assert_eq!(set(&[("c", "e"), ("a", "b"), ("b", "d")]), set(&[("a", "e")]));
        assert_eq!(set(&[("a", ""), ("a\0", "b")]), set(&[("a", "b")]));
        assert_eq!(set(&[("a", "\0"), ("b", "c")]), set(&[("a", "\0")]));
        assert_eq!(set(&[("a", ""), ("b", "")]).0.len(), 2);
    }

    #[test]
    fn several_sets_cover_a_range_together() {
        let sets = [set(&[("a", "c"), ("e", "\0")]), set(&[("c", "e")])];
        let covers = |key: &str, end: &str| covers(sets.iter(), key.as_bytes(), end.as_bytes());
        assert!(covers("a", "") && covers("a", "f") && covers("a", "\0") && covers("z", "\0"));
        assert!(!covers("A", "") && !covers("\0", "\0") && !covers("A", "b"));
        // An empty range.
        assert!(covers("b", "a") && !covers("B", "A"));
    }

    /// Keys of up to two bytes, so that each range has few keys.
    fn key() -> impl Strategy<Value = Bytes> {
        vec(0..3_u8, 1..=2).prop_map(Bytes::from)
    }

    fn range_end() -> impl Strategy<Value = Bytes> {
        prop_oneof![Just(Bytes::new()), Just(Bytes::from_static(b"\0")), key()]
    }

    fn contains(key: &Bytes, range_end: &Bytes, one: &[u8]) -> bool {
        match &range_end[..] {
            [] => one == &key[..],
            [0] => one >= &key[..],
            end => one >= &key[..] && one < end,
        }
    }

    proptest! {
        /// Compares with the definition: every possible key in the range must have a permission.
        #[test]
        fn covers_exactly_the_ranges_whose_keys_are_all_in_a_set(
            sets in vec(vec((key(), range_end()), 0..5), 1..4),
            (start, end) in (key(), range_end()),
        ) {
            let is_valid = |(key, end): &&(Bytes, Bytes)| end.len() < 2 && end[..] <= [0][..] || key < end;
            let sets: Vec<Vec<_>> =
                sets.iter().map(|set| set.iter().filter(is_valid).cloned().collect()).collect();
            let merged: Vec<KeySet> =
                sets.iter().map(|set| set.iter().map(|(k, e)| KeyRange::new(k, e)).collect()).collect();
            // Three bytes suffice to tell apart all ranges between keys of two bytes.
            let all = (1..=3_u32).flat_map(|len| (0..4_u32.pow(len)).map(move |number| {
                (0..len).map(|at| (number / 4_u32.pow(at) % 4) as u8).collect::<Vec<u8>>()
            }));
            let mut wanted = all.filter(|one| contains(&start, &end, one)).peekable();
            prop_assume!(wanted.peek().is_some());
            let expected = wanted.all(|one| sets.iter().flatten().any(|(k, e)| contains(k, e, &one)));
            prop_assert_eq!(covers(merged.iter(), &start, &end), expected);
        }
    }
}
