//! The path of a part within a value, and the hashes of paths.
//!
//! Each path has two hashes. The one without keys and indexes identifies a *field*, such as
//! `accounts.*.balance`, for which a digest keeps one sum. The one with them is mixed into each
//! value, so that the sum changes if values swap their keys.

use xxhash_rust::xxh3::xxh3_64;

use super::Rules;

/// The aspects of a value. Each is a field of its own, so that `T` may become `Option<T>`.
#[derive(Clone, Copy)]
#[repr(u64)]
pub(super) enum Aspect {
    Scalar = 1,
    Presence = 2,
    Length = 3,
    Keys = 4,
    Variant = 5,
    /// The [`Kind`](super::walk::Kind). The version of the app is added to this number.
    Kind = 6,
    /// The text of a [tag](super::skeleton::is_tag), in a skeleton.
    Tag = u64::MAX - 3,
    /// A field that `skip_serializing_if` leaves out, which may stand for a default that is not empty.
    Skipped = u64::MAX - 2,
    /// An option within an option. In a set, the presence of two `Some(None)` equals that of one `Some(Some(_))`.
    InnerPresence = u64::MAX - 1,
    /// A float in a comparison, so that it may replace an integer.
    Float = u64::MAX,
}

/// The position of a value within the outermost one.
#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    /// The hash of the path without keys and indexes.
    pub(super) field: u64,
    /// The hash of the path with them.
    pub(super) exact: u64,
    parent: Option<&'a Location<'a>>,
    name: &'static str,
    /// The hash of that name, or zero for an element.
    step: u64,
}

impl<'a> Location<'a> {
    #[inline]
    pub(super) fn root(rules: Rules, number: u64) -> Self {
        let field = match rules {
            Rules::Format2 | Rules::Format3 | Rules::Fields => 0,
            Rules::Comparison { .. } => mix(3, 3),
        };
        Self { field, exact: number, parent: None, name: "", step: 0 }
    }

    /// Returns the location of a part whose name belongs to the type.
    #[inline]
    pub(super) fn named(&'a self, name: &'static str, hash: u64) -> Self {
        let parent = Some(self);
        Self {
            field: mix(self.field, hash),
            exact: mix(self.exact, hash),
            parent,
            name,
            step: hash,
        }
    }

    /// Returns the location of an element of a collection. Elements with different `rule`s are
    /// different fields.
    #[inline]
    pub(super) fn element(&'a self, rule: u64, key: u64) -> Self {
        let parent = Some(self);
        Self {
            field: mix(self.field, rule),
            exact: mix(self.exact, key),
            parent,
            name: "*",
            step: 0,
        }
    }

    /// Returns the location of a part in a walk without sums, which needs only its path.
    #[inline]
    pub(super) fn unhashed(&'a self, name: &'static str) -> Self {
        Self { field: 0, exact: 0, parent: Some(self), name, step: 0 }
    }

    /// Returns the *place*: a hash of the path that is the same under all rules, and for all aspects. Snapshots
    /// store it.
    pub(super) fn place(&self) -> u64 {
        let below_root = std::iter::successors(Some(self), |location| location.parent)
            .filter(|location| location.parent.is_some());
        below_root.fold(0, |place, location| mix(place, location.step))
    }

    pub(super) fn path(&self) -> String {
        let places = std::iter::successors(Some(self), |location| location.parent);
        let mut names =
            Vec::from_iter(places.map(|location| location.name).filter(|name| !name.is_empty()));
        names.reverse();
        names.join(".")
    }
}

/// Combines two hashes, with the finalizer of SplitMix64.
#[inline]
pub(crate) fn mix(first: u64, second: u64) -> u64 {
    let hash = (first.rotate_left(31) ^ 0x9e37_79b9_7f4a_7c15).wrapping_mul(0xd605_bbb5_8c8a_bbfd);
    let hash = hash.wrapping_add(second);
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// Returns the hash of a name, which equals that of the same text as the key of a map.
// The compiler computes the hash of a constant name.
#[cfg_attr(not(debug_assertions), inline(always))]
pub(super) fn hash_name(name: &str) -> u64 {
    mix(Aspect::Scalar as u64, xxh3_64(name.as_bytes()))
}
