//! Finds the *suspects* in a value: the parts that may be written differently each time, or after a round trip.
//!
//! A hash map has no order. Serde sees that unless a type converts the map first, to a list, a text or
//! bytes. So a part is a suspect if an unknown type writes it, or if it is a temporary that was made during
//! the walk. So is a float that another type writes, because it may come back rounded. A suspect changes no hash. It only causes the round trips that [test](crate::values::stability) it.

use std::any::type_name;

use super::location::mix;

/// The beginnings of the names of types that write equal values as equal texts or bytes.
const STEADY: [&str; 13] = [
    "alloc::",
    "str",
    "char",
    "core::",
    "std::path::",
    "bytes::",
    "serde_bytes::",
    "serde_json::",
    "chrono::",
    "jiff::",
    "rust_decimal::",
    "time::",
    "uuid::",
];
const POINTERS: [&str; 4] =
    ["&", "core::option::Option<", "alloc::boxed::Box<", "alloc::sync::Arc<"];

/// The hashes of the suspects in a value. Both are zero if it has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Suspects {
    pub(crate) contents: u64,
    /// A hash of their fields and their lengths.
    pub(crate) sizes: u64,
}

impl Suspects {
    pub(crate) fn exist(self) -> bool {
        self != Self::default()
    }

    pub(crate) fn add(&mut self, field: u64, len: u64, hash: u64) {
        self.contents = self.contents.wrapping_add(mix(field, hash));
        self.sizes = self.sizes.wrapping_add(mix(field, len));
    }
}

/// Returns whether the text or the bytes that this type writes are known to follow from its value.
#[inline]
pub(crate) fn is_steady(type_name: &str) -> bool {
    if matches!(
        type_name,
        "alloc::string::String" | "&alloc::string::String" | "bytes::bytes::Bytes"
    ) {
        return true;
    }
    let type_name = pointee(type_name);
    // The name of a primitive type has no path, unlike that of a crate which begins like it.
    let fits = |start: &&str| start.ends_with(':') || !type_name.contains(':');
    STEADY.iter().any(|start| type_name.starts_with(start) && fits(start))
}

/// Returns whether this type is a float, or only wraps one.
#[inline]
pub(crate) fn is_float(type_name: &str) -> bool {
    let is_wrapper = |name: &str| {
        ["serde_json::", "ordered_float::"].iter().any(|start| name.starts_with(start))
    };
    matches!(type_name, "f64" | "&f64") || {
        let name = pointee(type_name);
        matches!(name.trim_end_matches('>'), "f32" | "f64") || is_wrapper(name)
    }
}

/// Returns the address of a value, or zero if the value is a reference.
#[inline(always)]
pub(crate) fn address_of<T: ?Sized>(value: &T) -> usize {
    if type_name::<T>().starts_with('&') { 0 } else { std::ptr::from_ref(value).addr() }
}

fn pointee(mut type_name: &str) -> &str {
    while let Some(inner) = POINTERS.iter().find_map(|pointer| type_name.strip_prefix(pointer)) {
        type_name = inner;
    }
    type_name
}
