//! The hashes that the typed walk computes while it encodes a value. They are never stored, and never compared
//! between processes.
//!
//! The hashes ignore the order of maps, of known sets and of heaps, the sign of a zero, and the bits of a NaN.

use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::shapes::NameHashes;
use super::{CodecError, Encoder, Packer};

/// The crates whose sets and heaps are known by their names.
const CRATES: [&str; 7] = ["alloc", "std", "hashbrown", "im", "imbl", "indexmap", "rpds"];
/// The types that only pass on the elements of their first parameter.
const WRAPPERS: [&str; 3] = ["alloc::boxed::Box", "alloc::sync::Arc", "core::iter::adapters::"];

/// The hashes of one value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
// Side by side, the two chains would be loaded as one vector, which stalls the processor after each store.
#[repr(C)]
pub struct Hashes {
    /// Covers all data, in its order.
    pub(super) data: u64,
    /// The sum over the names of types and the widths of numbers, which the bytes do not show.
    pub(crate) types: u64,
    /// Covers the names, the variants, the lengths, and which parts are empty.
    pub(super) structure: u64,
}

/// The kinds of item that equal bits must not confuse.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Bool = 1,
    Natural,
    Integer,
    Float,
    Char,
    Text,
    Bytes,
    Nothing,
    Present,
    Skipped,
    Sequence,
    Map,
    Opaque,
    End,
}

impl Kind {
    /// Returns the fact that an item of this kind adds to the structure.
    #[inline(always)]
    pub(super) fn fact(self, is_empty: bool) -> u64 {
        (self as u64) << 1 | u64::from(is_empty)
    }
}

impl Hashes {
    /// Hashes a value.
    #[inline]
    pub fn of<T: Serialize>(value: &T) -> Result<Self, CodecError> {
        Self::pack(value, None)
    }

    /// Hashes a value, and writes it as MessagePack. After an error or a panic, the bytes may end with a part of it.
    #[inline]
    pub fn pack<T: Serialize + ?Sized>(
        value: &T,
        packer: Option<Packer<'_>>,
    ) -> Result<Self, CodecError> {
        Encoder::new(packer).pack(value)
    }

    /// Returns a hash that determines the [usage](crate::digest::Usage) of the value.
    #[inline]
    pub fn structure(&self) -> u64 {
        self.structure
    }

    /// Returns the hashes for a reader in this process.
    #[inline]
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.exact()) << 64 | u128::from(self.types)).to_le_bytes()
    }

    /// Reverses [`to_bytes`](Self::to_bytes), except for the structure.
    #[inline]
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        let both = u128::from_le_bytes(bytes);
        Self { data: (both >> 64) as u64, structure: 0, types: both as u64 }
    }

    /// Returns whether the two values are equal in serde's data model.
    #[inline]
    pub fn is_exactly(&self, other: &Self) -> bool {
        self.exact() == other.exact() && self.types == other.types
    }

    #[inline(always)]
    fn exact(&self) -> u64 {
        self.data.wrapping_add(self.structure)
    }

    /// Adds a scalar whose type has this many bits.
    #[inline(always)]
    pub(super) fn add_scalar(&mut self, kind: Kind, bits: u8, data: u64) {
        self.data = mix(self.data, data);
        self.types = self.types.wrapping_add(mix(kind as u64, bits.into()));
        self.add_to_structure(kind.fact(data == 0));
    }

    /// Adds a text or bytes, and returns their hash.
    #[inline]
    pub(super) fn add_text(&mut self, kind: Kind, text: &[u8]) -> u64 {
        let hash = if text.is_empty() { 0 } else { xxh3_64(text) };
        self.add_scalar(kind, 0, hash);
        hash
    }

    /// Adds the name of a type, a field or a variant. The compiler computes the hash of a constant name.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn add_name(&mut self, name: &str) {
        let hash = xxh3_64(name.as_bytes());
        self.types = self.types.wrapping_add(hash);
        self.add_to_structure(hash);
    }

    /// Works like [`add_name`](Self::add_name) for a struct. A sum suffices, because a value or the end
    /// of the struct follows, which is mixed in.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn add_leading_name(&mut self, name: &str) {
        let hash = xxh3_64(name.as_bytes());
        self.types = self.types.wrapping_add(hash);
        // Two plain additions would become one on a vector, whose load stalls after the separate stores.
        self.structure = self.structure.rotate_left(1).wrapping_add(hash);
    }

    /// Ends a tuple or a struct, which tells which of two nested ones has the next field. The names of all fields
    /// are added here, as constants, so that no field pays for its name.
    #[inline(always)]
    pub(super) fn end_fields(&mut self, names: NameHashes) {
        self.types = self.types.wrapping_add(names.sum);
        self.add_to_structure(Kind::End.fact(true) ^ names.family);
    }

    #[inline(always)]
    pub(super) fn add_to_structure(&mut self, fact: u64) {
        self.structure = mix(self.structure, fact);
    }

    /// Moves the element that was just hashed into the sums of its collection.
    #[inline(always)]
    pub(super) fn end_element(&mut self, sums: &mut (u64, u64), is_ordered: bool) {
        let earlier = if is_ordered { sums.0 } else { 0 };
        sums.0 = sums.0.wrapping_add(mix(earlier, self.exact()));
        sums.1 = sums.1.wrapping_add(self.structure);
        self.data = 0;
        self.structure = 0;
    }
}

/// Returns whether the elements of this collection or iterator come from a set, a hash table or a heap.
#[inline]
pub(super) fn is_known_set(type_name: &str) -> bool {
    // The compiler decides the most common case.
    !type_name.starts_with("&alloc::vec::Vec<") && has_name_of_set(type_name)
}

fn has_name_of_set(mut type_name: &str) -> bool {
    while let Some((path, parameters)) = type_name.trim_start_matches('&').split_once('<') {
        if !WRAPPERS.iter().any(|wrapper| path.starts_with(wrapper)) {
            let is_set = path.ends_with("Set") || path.ends_with("Heap");
            let mut modules = path.split("::");
            let owner = modules.next().unwrap_or_default();
            return CRATES.contains(&owner)
                && (is_set || owner == "hashbrown" || modules.any(|module| module == "hash"));
        }
        type_name = parameters;
    }
    false
}

/// Returns the bits of a float, which are zero for both zeros. Those of a NaN depend on the processor.
#[inline]
pub(crate) fn float_bits(float: f64) -> u64 {
    if float.is_nan() { u64::MAX } else { (float + 0.0).to_bits() }
}

/// Removes the sign from a text such as `-0.00`, which a parser of decimals drops.
#[inline]
pub(crate) fn without_sign_of_zero(text: &[u8]) -> &[u8] {
    match text {
        [b'-', zero @ ..]
            if is_decimal(zero) && zero.iter().all(|byte| matches!(byte, b'0' | b'.')) =>
        {
            zero
        }
        _ => text,
    }
}

/// Returns whether a text is a number without a sign.
pub(crate) fn is_decimal(text: &[u8]) -> bool {
    text.first().is_some_and(u8::is_ascii_digit)
        && text.iter().all(|byte| byte.is_ascii_digit() || *byte == b'.')
}

/// Combines two hashes. Digests are stored, so a change of this function is a new format.
#[inline(always)]
pub(crate) const fn mix(one: u64, other: u64) -> u64 {
    let product = (one ^ 0x9e37_79b9_7f4a_7c15) as u128 * (other ^ 0xd605_bbb5_8c8a_bbfd) as u128;
    product as u64 ^ (product >> 64) as u64
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde::ser::{SerializeStruct, Serializer};

    use super::*;

    /// A struct whose fields have these names.
    struct Named<T>(Vec<(&'static str, T)>);

    impl<T: Serialize> Serialize for Named<T> {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let mut fields = serializer.serialize_struct("Named", self.0.len())?;
            self.0.iter().try_for_each(|(name, value)| fields.serialize_field(name, value))?;
            fields.end()
        }
    }

    fn hashes(value: impl Serialize) -> Hashes {
        Hashes::of(&value).expect("hashed")
    }

    #[test]
    fn the_structure_has_the_name_and_the_place_of_each_field() {
        let flat = |names: [_; 2]| Named(names.map(|name| (name, 1)).into());
        let structures = [
            hashes(flat(["a", "b"])),
            hashes(flat(["b", "a"])),
            hashes(flat(["a", "c"])),
            hashes(Some(Named(vec![("a", 1)]))),
            hashes(Named(vec![("a", Some(1))])),
            hashes(Named(vec![("a", Named(vec![("b", 1)]))])),
            hashes(Named(vec![("b", Named(vec![("a", 1)]))])),
        ]
        .map(|hashes| hashes.structure());
        assert_eq!(BTreeSet::from(structures).len(), structures.len());

        let types = |names| hashes(flat(names)).types;
        assert_eq!(types(["a", "b"]), types(["b", "a"]));
        assert_ne!(types(["a", "b"]), types(["a", "c"]));
    }
}
