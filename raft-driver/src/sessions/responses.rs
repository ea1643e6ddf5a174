//! The response cache of a session, from which a retry gets its first response. It is serialized as
//! a map from command numbers to responses.
//!
//! The responses of a *run*, consecutive commands that were applied together, share a buffer. Runs
//! mostly arrive in order and leave in order, so a queue is faster than a tree. A response is never
//! replaced, and responses are removed only from the lowest number up.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use bytes::Bytes;
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Invariant: the numbers ascend, and `len` counts them.
#[derive(Clone, Debug, Default)]
pub(super) struct Responses {
    runs: VecDeque<RunResponses>,
    len: u64,
}

/// The responses to consecutive numbers. Never empty.
#[derive(Clone, Debug)]
pub(super) struct RunResponses {
    /// The number of the first response in the buffer, and that of the first one that is not forgotten.
    first: u64,
    kept_from: u64,
    bytes: Bytes,
    /// The positions at which the second and the later responses begin.
    borders: Vec<usize>,
}

impl Responses {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.bytes.len() as u64).sum()
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.runs.iter().flat_map(RunResponses::numbers)
    }

    pub(super) fn get(&self, number: u64) -> Option<Bytes> {
        let run = self.runs.get(self.position(number))?;
        (run.kept_from <= number).then(|| run.get(number))
    }

    /// Returns how many consecutive numbers have no response, from one that has none.
    pub(super) fn gap_at(&self, number: u64) -> u64 {
        match self.runs.get(self.position(number)) {
            Some(next) => next.kept_from - number,
            None => (u64::MAX - number).saturating_add(1),
        }
    }

    /// Adds responses to numbers that have none.
    pub(super) fn insert(&mut self, run: RunResponses) {
        self.len += run.len();
        self.runs.insert(self.position(run.first), run);
    }

    /// Adds one response, unless its number has one.
    pub(super) fn insert_one(&mut self, number: u64, response: Bytes) {
        if self.get(number).is_none() {
            self.insert(RunResponses::new(number, response, Vec::new()));
        }
    }

    /// Replaces each response for which `convert` returns other bytes.
    pub(super) fn convert(&mut self, mut convert: impl FnMut(&[u8]) -> Option<Bytes>) {
        for run in std::mem::take(self).runs {
            for number in run.numbers() {
                let response = run.get(number);
                self.insert_one(number, convert(&response).unwrap_or(response));
            }
        }
    }

    /// Removes the responses whose numbers are below `end`.
    pub(super) fn remove_below(&mut self, end: u64) {
        while let Some(run) = self.runs.pop_front_if(|run| run.last() < end) {
            self.len -= run.len();
        }
        if let Some(run) = self.runs.front_mut().filter(|run| run.kept_from < end) {
            self.len -= end - run.kept_from;
            run.kept_from = end;
        }
    }

    /// Returns the position of the first run that reaches `number`.
    fn position(&self, number: u64) -> usize {
        match self.runs.back() {
            Some(run) if run.last() >= number => {
                self.runs.partition_point(|run| run.last() < number)
            }
            Some(_) | None => self.runs.len(),
        }
    }
}

impl RunResponses {
    pub(super) fn new(first: u64, bytes: Bytes, borders: Vec<usize>) -> Self {
        Self { first, kept_from: first, bytes, borders }
    }

    #[inline]
    pub(super) fn numbers(&self) -> RangeInclusive<u64> {
        self.kept_from..=self.last()
    }

    #[inline]
    pub(super) fn get(&self, number: u64) -> Bytes {
        let offset = (number - self.first) as usize;
        let start = offset.checked_sub(1).map_or(0, |before| self.borders[before]);
        self.bytes.slice(start..self.borders.get(offset).copied().unwrap_or(self.bytes.len()))
    }

    #[inline]
    fn last(&self) -> u64 {
        self.first + self.borders.len() as u64
    }

    fn len(&self) -> u64 {
        self.last() - self.kept_from + 1
    }
}

impl Serialize for Responses {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len as usize))?;
        for run in &self.runs {
            run.numbers().try_for_each(|number| map.serialize_entry(&number, &run.get(number)))?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Responses {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut responses = Self::default();
        for (number, response) in BTreeMap::deserialize(deserializer)? {
            responses.insert_one(number, response);
        }
        Ok(responses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_values::codec::{decode, encode};

    #[test]
    fn behaves_and_is_encoded_like_a_map() {
        let mut responses = Responses::default();
        let mut map = BTreeMap::new();
        let runs: [(u64, &[&str]); 4] =
            [(5, &["a", "", "bc"]), (10, &["d"]), (1, &["e", "f"]), (u64::MAX - 1, &["g", "h"])];
        for (first, texts) in runs {
            let borders = (1..texts.len()).map(|count| texts[..count].concat().len()).collect();
            responses.insert(RunResponses::new(first, texts.concat().into(), borders));
            map.extend((first..=u64::MAX).zip(texts.iter().copied().map(Bytes::from)));
        }
        assert_eq!([0, 3, 8].map(|number| responses.gap_at(number)), [1, 2, 2]);
        for end in 0..12 {
            responses.remove_below(end);
            map.retain(|number, _| *number >= end);
            assert_eq!(responses.len(), map.len() as u64);
            assert!((0..12).all(|number| responses.get(number).as_ref() == map.get(&number)));
            let bytes = encode(&map).expect("encodes");
            assert_eq!(encode(&responses).expect("encodes"), bytes);
            let decoded: Responses = decode(&bytes).expect("decodes");
            assert!(decoded.numbers().eq(map.keys().copied()));
        }
    }
}
