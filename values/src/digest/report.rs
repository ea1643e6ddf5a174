//! The digest of a state, as a replica reports it.

use serde::{Deserialize, Serialize};

/// Sums with their ids, in the order of the ids. Two digests are compared in the ids that both have, so a release
/// may add fields. A digest of an earlier format has other ids, and agrees with any of this one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Digest {
    pub(crate) fields: Vec<(u64, u64)>,
}

/// The meaning of a sum, which is in the lowest bits of its id.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Data = 0,
    /// A data sum that does not show that its field holds data.
    Form = 1,
    Order = 2,
    /// An order sum that round trips have kept.
    Vouched = 3,
}

impl Class {
    pub(crate) fn of(id: u64) -> Self {
        [Self::Data, Self::Form, Self::Order, Self::Vouched][id as usize % 4]
    }

    pub(crate) fn apply_to(self, id: u64) -> u64 {
        id & !3 | self as u64
    }

    pub(crate) fn is_order(self) -> bool {
        matches!(self, Self::Order | Self::Vouched)
    }
}

impl Digest {
    /// Returns whether the states certainly differ: in their data, or in an order for which both vouch.
    pub fn differs_from(&self, other: &Self) -> bool {
        self.fields.iter().any(|(id, sum)| other.contradicts(*id, *sum))
    }

    pub(crate) fn contradicts(&self, id: u64, sum: u64) -> bool {
        Class::of(id) != Class::Order && self.sum(id).is_some_and(|own| own != sum)
    }

    /// Keeps at most this many sums. Those of the whole have low ids, and stay.
    pub fn truncate(&mut self, count: usize) {
        self.fields.truncate(count);
    }

    pub(crate) fn sum(&self, id: u64) -> Option<u64> {
        Some(self.fields[self.fields.binary_search_by_key(&id, |(id, _)| *id).ok()?].1)
    }

    /// Returns an order sum, whether or not this digest vouches for it.
    pub(crate) fn order(&self, id: u64) -> Option<u64> {
        self.sum(Class::Order.apply_to(id)).or_else(|| self.sum(Class::Vouched.apply_to(id)))
    }
}
