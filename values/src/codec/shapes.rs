//! *Shapes*, by which MessagePack holds the names of a struct's fields only once. A shape is the list of the names
//! that one struct has written.
//!
//! ```text
//!   a value:    c1 │ number of shapes u8 │ for each: hash u64 │ its names, or nil │ the items
//!   a struct:   c1 │ position of its shape u8 │ the values of its fields
//! ```
//! MessagePack leaves the byte `c1` unused. A value without structs has no table, and is plain MessagePack.
//!
//! Invariant: **a shape only abbreviates.** A reader presents each struct as the map with the names that its writer has
//! passed, so every rule for changing a type holds as it does with names. It goes by position only where that is
//! known to give the same value; see `Shape::fits`.
//!
//! A writer leaves the names out of its table only if a [list](Shapes) has those names under their hash.
//! A list never changes or removes a shape. So a full list or two shapes with one hash cost only bytes, and a
//! reader with another list fails instead of reading other names.

mod table;

use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::markers::{NIL, SHAPE};
use super::unpack::{Source, Unpacker};
use super::{Codec, CodecError, Encoding};
use crate::codec::Reason;
use crate::threshold::Threshold;
pub(crate) use table::NameHashes;
pub use table::Table;
use table::hash_of;

/// The most shapes in a list, and the most bytes of their names.
const LIST_SHAPES_MAX: Threshold = Threshold { usual: 1024, shrunk: 3 };
const LIST_BYTES_MAX: usize = 64 << 10;
/// The most shapes in a list for one struct, whose skipped fields may give it thousands. The hashes of such a
/// *family* share their upper half.
const FAMILY_SHAPES_MAX: usize = 16;
/// The most shapes of a usual command.
const SHORT_TABLE: usize = 12;

/// The names of the fields of one struct.
#[derive(Clone, Debug)]
pub struct Shape(Arc<Names>);

#[derive(Debug)]
struct Names {
    names: Box<[Box<str>]>,
    hash: u64,
    /// The sum of each name in the digest of a response.
    sums: OnceLock<Box<[u64]>>,
    /// The last reader that was compared with these names. The lowest bit is set if it reads them by position.
    reader: AtomicU64,
}

/// A list of shapes, by their hashes. Its copies share their memory.
#[derive(Clone, Debug, Default)]
pub struct Shapes(Arc<[(u64, Shape)]>);

/// The shapes of one value, by their positions.
#[derive(Clone, Copy)]
pub(super) enum ReadTable<'a> {
    Owned(&'a [Shape]),
    Borrowed(&'a [&'a Shape]),
}

impl<'a> ReadTable<'a> {
    #[inline]
    pub(super) fn get(self, position: u8) -> Option<&'a Shape> {
        match self {
            Self::Owned(shapes) => shapes.get(usize::from(position)),
            Self::Borrowed(shapes) => shapes.get(usize::from(position)).copied(),
        }
    }
}

impl Shape {
    fn new(names: Box<[Box<str>]>) -> Self {
        let sums = OnceLock::new();
        Self(Arc::new(Names { hash: hash_of(&names), sums, names, reader: AtomicU64::new(0) }))
    }

    #[inline]
    pub(crate) fn names(&self) -> &[Box<str>] {
        &self.0.names
    }

    #[inline]
    pub(crate) fn name_sums(&self, of_name: impl Fn(&str) -> u64) -> &[u64] {
        self.0.sums.get_or_init(|| self.0.names.iter().map(|name| of_name(name)).collect())
    }

    /// Returns whether the visitor with this type name gets the same value from a sequence of the fields as from a
    /// map. Serde's derived visitors do if they expect exactly these fields. Any other may accept only a map.
    #[inline]
    pub(super) fn fits(&self, visitor: &'static str, fields: &'static [&'static str]) -> bool {
        let addresses =
            (visitor.as_ptr().addr() as u64).rotate_left(32) ^ fields.as_ptr().addr() as u64;
        let reader =
            addresses.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(fields.len() as u64) << 1;
        let known = self.0.reader.load(Relaxed);
        if known & !1 == reader { known & 1 == 1 } else { self.compare(reader, visitor, fields) }
    }

    #[cold]
    fn compare(&self, reader: u64, visitor: &str, fields: &[&str]) -> bool {
        let fits = self.names().iter().map(|name| &**name).eq(fields.iter().copied())
            && is_derived(visitor);
        self.0.reader.store(reader | u64::from(fits), Relaxed);
        fits
    }

    fn size_bytes(&self) -> usize {
        self.names().iter().map(|name| name.len()).sum()
    }
}

impl Shapes {
    /// Returns whether the list has no shape.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the other list is a copy of this one.
    #[inline]
    pub fn is_copy_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Adds the shapes whose names a value has, as far as there is room and their hashes are free.
    #[inline]
    pub fn learn(&mut self, mut value: &[u8]) {
        // Ignore the error: decoding the value fails with it too.
        let _ = read_table(&mut value, |hash, shape| {
            if let Some(shape) = shape {
                self.add(hash, shape);
            }
            Ok(())
        });
    }

    /// Decodes a value that may have a table. The names that it leaves out come from this list.
    #[inline]
    pub fn decode<T: DeserializeOwned>(
        &self,
        encoding: Encoding,
        mut value: &[u8],
    ) -> Result<T, CodecError> {
        if encoding == Encoding::Bincode {
            return encoding.decode(value);
        }
        let (borrowed, owned);
        let table = if let Some((shapes, count)) = self.borrow_table(&mut value) {
            borrowed = shapes;
            ReadTable::Borrowed(&borrowed[..count])
        } else {
            owned = self.take_table(&mut value)?;
            ReadTable::Owned(&owned)
        };
        Unpacker::new(Source::Slice(value)).with_shapes(table).read()
    }

    /// Reads a short table whose shapes are all listed, and returns them with their number. Copies of the shapes
    /// would change reference counts that all threads share.
    fn borrow_table(&self, value: &mut &[u8]) -> Option<([&Shape; SHORT_TABLE], usize)> {
        let [SHAPE, count, entries @ ..] = *value else { return None };
        let mut shapes = [&self.0.first()?.1; SHORT_TABLE];
        let mut rest = entries;
        for shape in shapes.get_mut(..usize::from(*count))? {
            let (hash, after) = rest.split_first_chunk()?;
            rest = after.strip_prefix(&[NIL])?;
            *shape = self.get(u64::from_le_bytes(*hash))?;
        }
        *value = rest;
        Some((shapes, (*count).into()))
    }

    /// Returns whether a value leaves out names that this list lacks.
    pub fn lacks_names_of(&self, mut value: &[u8]) -> bool {
        let mut is_lacking = false;
        let read = read_table(&mut value, |hash, shape| {
            is_lacking |= shape.is_none() && self.get(hash).is_none();
            Ok(())
        });
        read.is_ok() && is_lacking
    }

    /// Reads the table with which a value begins, if it has one.
    pub(super) fn take_table(&self, value: &mut &[u8]) -> Result<Vec<Shape>, CodecError> {
        let mut table = Vec::new();
        read_table(value, |hash, shape| {
            table.push(self.complete(hash, shape)?);
            Ok(())
        })?;
        Ok(table)
    }

    /// Returns the shape for an entry of a table.
    pub(super) fn complete(&self, hash: u64, shape: Option<Shape>) -> Result<Shape, CodecError> {
        let unknown = || CodecError::decoding("the names of its fields are unknown");
        shape.or_else(|| self.get(hash).cloned()).ok_or_else(unknown)
    }

    fn get(&self, hash: u64) -> Option<&Shape> {
        self.position(hash).ok().map(|at| &self.0[at].1)
    }

    fn position(&self, hash: u64) -> Result<usize, usize> {
        self.0.binary_search_by_key(&hash, |(hash, _)| *hash)
    }

    #[cold]
    fn add(&mut self, hash: u64, shape: Shape) {
        let size_bytes = || self.0.iter().map(|(_, shape)| shape.size_bytes()).sum::<usize>();
        let before = |end: u64| self.0.partition_point(|(listed, _)| listed >> 32 < end);
        if let Err(at) = self.position(hash)
            && before((hash >> 32) + 1) - before(hash >> 32) < FAMILY_SHAPES_MAX
            && self.0.len() < LIST_SHAPES_MAX.get()
            && size_bytes() + shape.size_bytes() <= LIST_BYTES_MAX
        {
            self.0 = [&self.0[..at], &[(hash, shape)], &self.0[at..]].concat().into();
        }
    }
}

impl Serialize for Shapes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|(hash, shape)| (hash, shape.names())))
    }
}

impl<'de> Deserialize<'de> for Shapes {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let list = Vec::<(u64, Vec<Box<str>>)>::deserialize(deserializer)?;
        Ok(Self(list.into_iter().map(|(hash, names)| (hash, Shape::new(names.into()))).collect()))
    }
}

/// Decodes the items of a value, whose structs have these shapes.
#[inline]
pub fn decode_items<T: DeserializeOwned>(table: &[Shape], items: &[u8]) -> Result<T, CodecError> {
    Unpacker::new(Source::Slice(items)).with_shapes(ReadTable::Owned(table)).read()
}

/// Returns whether serde has derived the visitor with this type name. A visitor that only wraps such a one does not count.
fn is_derived(visitor: &str) -> bool {
    let mut depth = 0;
    let is_parameter = |&letter: &char| {
        depth += i32::from(letter == '>');
        let is_inside = depth > 0;
        depth -= i32::from(letter == '<');
        is_inside
    };
    let mut letters = visitor.chars().rev().skip_while(is_parameter);
    "::__Visitor".chars().rev().all(|expected| letters.next() == Some(expected))
}

/// Reads the table with which a value begins, if it has one. Passes the hash of each shape, and its names.
#[inline]
fn read_table(
    value: &mut &[u8],
    mut on_shape: impl FnMut(u64, Option<Shape>) -> Result<(), CodecError>,
) -> Result<(), CodecError> {
    let [SHAPE, count, rest @ ..] = *value else { return Ok(()) };
    *value = rest;
    for _ in 0..*count {
        let (hash, shape) = match *value {
            [b0, b1, b2, b3, b4, b5, b6, b7, NIL, rest @ ..] => {
                *value = rest;
                (u64::from_le_bytes([*b0, *b1, *b2, *b3, *b4, *b5, *b6, *b7]), None)
            }
            _ => read_entry(value)?,
        };
        on_shape(hash, shape)?;
    }
    Ok(())
}

/// Reads the hash of a shape, and its names unless they are left out.
pub(super) fn read_entry(from: &mut impl Read) -> Result<(u64, Option<Shape>), CodecError> {
    let mut hash = [0; size_of::<u64>()];
    from.read_exact(&mut hash).map_err(CodecError::decoding)?;
    let names = rmpv::decode::read_value_with_max_depth(from, 8).map_err(CodecError::decoding)?;
    let shape = match names {
        rmpv::Value::Nil => None,
        names => {
            let texts = names.as_array().and_then(|names| {
                names.iter().map(|name| name.as_str().map(Box::from)).collect::<Option<_>>()
            });
            Some(Shape::new(texts.ok_or_else(|| CodecError::decoding("its names are no texts"))?))
        }
    };
    Ok((u64::from_le_bytes(hash), shape))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_outermost_visitor_counts_as_derived() {
        let derived =
            "shop::_::<impl serde::Deserialize for shop::Line<u8>>::deserialize::__Visitor";
        assert!(is_derived(derived));
        assert!(is_derived(&format!("{derived}<'_, Vec<u8>>")));
        assert!(!is_derived(&format!("shop::MapOnly<{derived}>")));
        assert!(!is_derived(&format!("shop::MapOnly<{derived}<'_>>")));
    }
}
