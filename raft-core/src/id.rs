//! Newtypes for the numbers of Raft, so that they cannot be confused: node ids, terms, indexes,
//! times, and the numbers of writes (*tickets*) and of requests. An *incarnation* is the random
//! identity of a node's disk.
//!
//! A [`LogPosition`] is ordered by term and then by index, so `>=` is Raft's "at least as up to
//! date" (§5.4.1). Node ids and incarnations are never zero. Arithmetic on an [`Instant`]
//! saturates.

use core::fmt;
use core::num::NonZeroU64;
use core::ops::{Add, Sub};
use core::time::Duration;

/// The id of a node in its group. Never zero, so that an `Option<NodeId>` takes no extra space.
#[doc(alias = "ServerId")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct NodeId(NonZeroU64);

impl NodeId {
    /// Returns the node id `id`, or `None` if it is zero.
    pub const fn new(id: u64) -> Option<Self> {
        match NonZeroU64::new(id) {
            Some(id) => Some(Self(id)),
            None => None,
        }
    }

    /// Returns the id as a number.
    pub const fn get(self) -> u64 {
        self.0.get()
    }

    /// Formats the id for people, as `{:#}` does: `12`, or `12 (generation 1)` after the node has lost its
    /// disk. An id of more than 48 bits, such as one of the store, stays hexadecimal.
    pub fn display(self) -> impl fmt::Display {
        fmt::from_fn(move |f| {
            // A replacement counts up from bit 32, and the replica of a host from bit 48.
            let is_composed = self.get() & 0xffc0_ffc0_0000_0000 == 0;
            match (self.get() as u32, (self.get() >> 32) as u16) {
                (given @ 1.., 0) if is_composed => write!(f, "{given}"),
                (given @ 1.., generation) if is_composed => {
                    write!(f, "{given} (generation {generation})")
                }
                _ if self.get() <= Self::HOST_MAX => write!(f, "{}", self.0),
                _ => write!(f, "{:x}", self.0),
            }
        })
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "N{:x}", self.0)
    }
}

/// Formats the id in hexadecimal, as etcd prints member ids. `{:#}` formats it like
/// [`display`](NodeId::display).
impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() { self.display().fmt(f) } else { write!(f, "{:x}", self.0) }
    }
}

/// The identity of a disk: a random number, drawn when a node's data directory is created. Never
/// zero. A node that returns with another incarnation has lost its vote and its log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Incarnation(NonZeroU64);

impl Incarnation {
    /// Returns the incarnation `number`, or `None` if it is zero.
    pub const fn new(number: u64) -> Option<Self> {
        match NonZeroU64::new(number) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }

    /// Returns the incarnation as a number.
    pub const fn get(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "D{:x}", self.0)
    }
}

/// Formats the incarnation in hexadecimal.
impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $letter:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
        pub struct $name(pub u64);

        impl $name {
            /// Zero, which comes before the first valid number.
            pub const ZERO: Self = Self(0);

            /// Returns the next number.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($letter, "{}"), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A term: the logical clock of Raft (Raft §5.1). Each term has at most one leader.
    Term, "t"
}
number! {
    /// The position of an entry in the log. The first entry has index 1; 0 is before the log.
    Index, "i"
}
number! {
    /// The number of a write to storage. Tickets grow and are never reused, so a late completion
    /// cannot confirm entries that were written after a truncation.
    Ticket, "w"
}
number! {
    /// The number of a request (a proposal, a read, …). The caller assigns ascending numbers and
    /// never reuses one while the node runs.
    RequestId, "r"
}
number! {
    /// The number of a heartbeat round in which a leader confirms its leadership (thesis §6.4).
    Round, "round"
}

impl Index {
    /// Returns the previous index; zero stays zero.
    #[must_use]
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// A range of consecutive requests. A batch is handled as one range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Requests {
    /// The first request.
    pub first: RequestId,
    /// The number of requests; at least one in everything that the core returns.
    pub count: u64,
}

impl Requests {
    /// Returns the range that contains only `id`.
    pub const fn one(id: RequestId) -> Self {
        Self { first: id, count: 1 }
    }

    /// Returns the id after the last request.
    pub const fn end(self) -> RequestId {
        RequestId(self.first.0.wrapping_add(self.count))
    }

    /// Returns whether `part` is not empty and lies within this range.
    pub(crate) fn contains(self, part: Self) -> bool {
        let offset = part.first.0.checked_sub(self.first.0);
        let end = offset.and_then(|offset| offset.checked_add(part.count));
        part.count > 0 && end.is_some_and(|end| end <= self.count)
    }

    /// Returns the range moved by `distance`. Numbers wrap around.
    #[must_use]
    pub(crate) const fn shifted(self, distance: u64) -> Self {
        Self { first: RequestId(self.first.0.wrapping_add(distance)), ..self }
    }

    /// Splits the range after the first `count` requests.
    pub(crate) fn split_at(self, count: u64) -> (Self, Self) {
        debug_assert!(count <= self.count, "a range is split within its bounds");
        let first = RequestId(self.first.0.wrapping_add(count));
        (Self { count, ..self }, Self { first, count: self.count - count })
    }
}

/// The index and term of an entry. Positions are ordered as Raft §5.4.1 compares logs: by term,
/// then by index. The derived order depends on the order of the fields.
#[doc(alias = "LogId")]
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LogPosition {
    /// The term of the entry.
    pub term: Term,
    /// The index of the entry.
    pub index: Index,
}

impl LogPosition {
    /// The position before the first entry.
    pub const ZERO: Self = Self { term: Term::ZERO, index: Index::ZERO };
}

impl fmt::Debug for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:?}", self.index, self.term)
    }
}

/// A point in time, in nanoseconds since an origin that the caller chooses. The caller's clock must
/// be monotonic. Wall-clock time is never needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Instant(pub u64);

impl Instant {
    /// Returns the time from `earlier` to `self`, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn people_see_the_id_that_they_gave() {
        for (id, plain, alternate) in [
            (26, "1a", "26"),
            (26 + (2 << 32), "20000001a", "26 (generation 2)"),
            (26 + (3 << 48), "300000000001a", "26"),
            (1_700_000_000_000, "18bcfe56800", "1700000000000"),
            (0xe523_799d_d04a_89ff, "e523799dd04a89ff", "e523799dd04a89ff"),
        ] {
            let id = NodeId::new(id).expect("not zero");
            assert_eq!([format!("{id}"), format!("{id:#}")], [plain, alternate]);
        }
    }
}
