//! The types of popular crates come back, and are compared like those of the standard library.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, LinkedList, VecDeque};

use chrono::{DateTime, NaiveDate, TimeDelta};
use indexmap::{IndexMap, IndexSet};
use rust_decimal::Decimal;
use uuid::Uuid;

use super::releases::{Data, assert_survives};
use super::*;
use crate::protocol::Fingerprint;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
struct Transparent<T>(T);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged<T> {
    Only { value: T },
}

/// Checks that both values survive, also behind attributes, and returns their fingerprints.
fn fingerprints<T: Data>(values: [T; 2]) -> [Fingerprint; 2] {
    assert_survives((values[0].clone(), Tagged::Only { value: values[1].clone() }));
    values.map(|value| Fingerprint::of_state(&Transparent(value), 1).expect("serializable"))
}

#[test]
fn scalars_survive_and_differ() {
    let time = |nanos| DateTime::from_timestamp(1 << 31, nanos).expect("valid");
    let date = |day| NaiveDate::from_ymd_opt(2000, 2, day).expect("valid");
    for [one, other] in [
        fingerprints([Uuid::nil(), Uuid::max()]),
        fingerprints([time(0), time(1)]),
        fingerprints([date(28), date(29)]),
        fingerprints([TimeDelta::zero(), TimeDelta::nanoseconds(-1)]),
        fingerprints([Decimal::MAX, Decimal::new(-1, 28)]),
    ] {
        assert!(one.difference(&other).is_some());
    }
}

/// Checks that all twins agree on each of two values, and that each tells the values apart.
fn assert_twins(twins: &[[Fingerprint; 2]]) {
    for (at, [one, other]) in twins.iter().enumerate() {
        assert!(one.difference(other).is_some(), "twin {at} misses a difference");
        assert_eq!(
            [one.difference(&twins[0][0]), other.difference(&twins[0][1])],
            [None, None],
            "{at}"
        );
    }
}

/// Returns the fingerprints of two collections, whose pairs differ only in what belongs together.
fn of_pairs<C: Data + FromIterator<(u8, char)>>() -> [Fingerprint; 2] {
    fingerprints(["abc", "bac"].map(|letters| (1..).zip(letters.chars()).collect::<C>()))
}

#[test]
fn a_collection_agrees_with_its_persistent_twins() {
    fn in_order<C: Data + FromIterator<u8>>() -> [Fingerprint; 2] {
        fingerprints([[1, 2, 3], [2, 1, 3]].map(C::from_iter))
    }
    assert_twins(&[
        in_order::<Vec<_>>(),
        in_order::<VecDeque<_>>(),
        in_order::<LinkedList<_>>(),
        in_order::<rpds::VectorSync<_>>(),
        in_order::<rpds::ListSync<_>>(),
        in_order::<rpds::QueueSync<_>>(),
        in_order::<imbl::Vector<_>>(),
    ]);
    assert_twins(&[
        of_pairs::<BTreeMap<_, _>>(),
        of_pairs::<HashMap<_, _>>(),
        of_pairs::<IndexMap<_, _>>(),
        of_pairs::<rpds::HashTrieMapSync<_, _>>(),
        of_pairs::<rpds::RedBlackTreeMapSync<_, _>>(),
        of_pairs::<imbl::HashMap<_, _>>(),
        of_pairs::<imbl::OrdMap<u8, char>>(),
    ]);
    assert_twins(&[
        of_pairs::<BTreeSet<_>>(),
        of_pairs::<HashSet<_>>(),
        of_pairs::<IndexSet<_>>(),
        of_pairs::<rpds::HashTrieSetSync<_>>(),
        of_pairs::<rpds::RedBlackTreeSetSync<_>>(),
        of_pairs::<imbl::HashSet<(u8, char)>>(),
        of_pairs::<imbl::OrdSet<(u8, char)>>(),
    ]);
}

#[test]
fn lists_that_are_known_by_their_names_agree() {
    fn known<C: Data + FromIterator<u8>>() -> [Fingerprint; 2] {
        [[1, 2, 3], [2, 1, 3]].map(|it| Fingerprint::of_state(&C::from_iter(it), 1).expect("fits"))
    }
    assert_twins(&[
        known::<VecDeque<_>>(),
        known::<rpds::VectorSync<_>>(),
        known::<rpds::ListSync<_>>(),
        known::<rpds::QueueSync<_>>(),
        known::<imbl::Vector<_>>(),
    ]);
}
