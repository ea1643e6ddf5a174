//! The responses that a session keeps. Numbers mostly arrive in order and leave in order, so a queue
//! is faster than a tree. It is serialized as a map.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Invariant: the numbers ascend.
#[derive(Clone, Debug, Default)]
pub(super) struct Responses(VecDeque<(u64, Bytes)>);

impl Responses {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|(number, _)| *number)
    }

    pub(super) fn get(&self, number: u64) -> Option<&Bytes> {
        self.position(number).ok().map(|at| &self.0[at].1)
    }

    pub(super) fn insert(&mut self, number: u64, response: Bytes) {
        match self.position(number) {
            Ok(at) => self.0[at].1 = response,
            Err(at) => self.0.insert(at, (number, response)),
        }
    }

    /// Removes the first response if its number is below `end`, and returns that number.
    pub(super) fn pop_below(&mut self, end: u64) -> Option<u64> {
        self.0.pop_front_if(|(number, _)| *number < end).map(|(number, _)| number)
    }

    fn position(&self, number: u64) -> Result<usize, usize> {
        match self.0.back() {
            Some((last, _)) if *last >= number => self.0.binary_search_by_key(&number, |it| it.0),
            Some(_) | None => Err(self.0.len()),
        }
    }
}

impl Serialize for Responses {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(number, response)| (number, response)))
    }
}

impl<'de> Deserialize<'de> for Responses {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(|map| Self(map.into_iter().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode, encode};

    #[test]
    fn behaves_and_is_encoded_like_a_map() {
        let (mut responses, mut map) = (Responses::default(), BTreeMap::new());
        for (number, text) in [(5, "a"), (9, "b"), (2, "c"), (7, "d"), (9, "e"), (10, "f")] {
            responses.insert(number, text.into());
            map.insert(number, Bytes::from(text));
        }
        assert!((0..12).all(|number| responses.get(number) == map.get(&number)));
        let bytes = encode(&map).expect("encodes");
        assert_eq!(encode(&responses).expect("encodes"), bytes);
        let mut decoded: Responses = decode(&bytes).expect("decodes");
        let dropped: Vec<_> = std::iter::from_fn(|| decoded.pop_below(7)).collect();
        assert_eq!((dropped, decoded.numbers().collect()), (vec![2, 5], vec![7, 9, 10]));
    }
}
