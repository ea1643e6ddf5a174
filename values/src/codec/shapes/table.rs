//! The writer's side of shapes: collects the shapes of a value while it is encoded.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::{Shape, Shapes};
use crate::codec::CodecError;
use crate::codec::markers::{NIL, SHAPE};
use crate::codec::packer::{Collection, Packer};
use crate::threshold::Threshold;

/// The most shapes in a table. The further structs are written as maps.
const SHAPES_MAX: Threshold = Threshold { usual: 255, shrunk: 5 };
/// The bits of a hash that a value keeps. With few bits, different shapes collide in a list.
const HASH_MASK: Threshold<u64> = Threshold { usual: u64::MAX, shrunk: 3 };

thread_local! {
    /// The memory of the last table that this thread has borrowed.
    static SPARE: Cell<Option<Box<Table>>> = const { Cell::new(None) };
}

/// The shapes that a writer has met.
#[derive(Debug, Default)]
pub struct Table {
    /// The hash of each shape, the hash by which a list finds it, and the place of its names.
    shapes: Vec<(u64, u64, Range<usize>)>,
    names: Vec<&'static str>,
    /// The names in the structs that have not ended yet, and the number of those structs.
    open_names: Vec<&'static str>,
    open_count: usize,
    /// The buffer in which the table is encoded.
    encoded: Vec<u8>,
}

/// The hashes of the names in a struct so far. The compiler computes them for a derived `Serialize`.
#[derive(Clone, Copy, Default)]
pub(crate) struct NameHashes {
    hash: u64,
    /// The hash that also covers the names of the skipped fields.
    pub(in crate::codec) family: u64,
    /// The sum over the same names, which does not depend on their order.
    pub(in crate::codec) sum: u64,
}

impl NameHashes {
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(in crate::codec) fn add(&mut self, name: &'static str) {
        self.hash = hash_with(self.hash, name);
        self.skip(name);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(in crate::codec) fn skip(&mut self, name: &'static str) {
        self.family = hash_with(self.family, name);
        self.sum = self.sum.wrapping_add(xxh3_64(name.as_bytes()));
    }
}

impl Table {
    /// Calls `write` with an empty table, which needs no new memory.
    #[inline]
    pub fn borrow<T>(write: impl FnOnce(&mut Self) -> T) -> T {
        let mut table = SPARE.try_with(Cell::take).ok().flatten().unwrap_or_default();
        table.shapes.clear();
        table.names.clear();
        let written = write(&mut table);
        // Ignore the error: the thread is ending.
        let _ = SPARE.try_with(|spare| spare.set(Some(table)));
        written
    }

    /// Returns the number of shapes.
    #[expect(clippy::len_without_is_empty, reason = "no caller needs it")]
    pub fn len(&self) -> usize {
        self.shapes.len()
    }

    /// Returns the shapes, for a reader of values that have no table of their own.
    pub fn to_shapes(&self) -> Arc<[Shape]> {
        let shape =
            |names: &[&str]| Shape::new(names.iter().map(|name| Box::from(*name)).collect());
        self.shapes.iter().map(|(.., place)| shape(&self.names[place.clone()])).collect()
    }

    /// Inserts the table before the items of a value, which begin at `start`. It leaves out the names that
    /// the list has.
    #[inline]
    pub fn insert_into(
        &mut self,
        bytes: &mut Vec<u8>,
        start: usize,
        list: &Shapes,
    ) -> Result<(), CodecError> {
        if self.shapes.is_empty() {
            return Ok(());
        }
        self.encode(list)?;
        let end = bytes.len();
        bytes.extend_from_slice(&self.encoded);
        bytes.copy_within(start..end, start + self.encoded.len());
        bytes[start..][..self.encoded.len()].copy_from_slice(&self.encoded);
        Ok(())
    }

    fn encode(&mut self, list: &Shapes) -> Result<(), CodecError> {
        let Self { shapes, names, encoded, .. } = self;
        encoded.clear();
        encoded.extend([SHAPE, shapes.len() as u8]);
        for (hash, listed_as, place) in shapes {
            let kept = *listed_as & HASH_MASK.get();
            encoded.extend(kept.to_le_bytes());
            if list.get(kept).is_some_and(|listed| listed.0.hash == *hash) {
                encoded.push(NIL);
                continue;
            }
            let mut packer = Packer::new(encoded);
            packer.begin(Collection::Array, Some(place.len()))?;
            names[place.clone()].iter().try_for_each(|name| packer.text(name))?;
        }
        Ok(())
    }

    /// Forgets the structs that an error or a panic has left open.
    #[inline]
    pub(in crate::codec) fn begin_value(&mut self) {
        self.open_names.clear();
        self.open_count = 0;
    }

    /// Begins a struct, and returns true, unless the table may have no room for its shape.
    #[inline]
    pub(in crate::codec) fn begin_struct(&mut self) -> bool {
        let has_room = self.shapes.len() + self.open_count < SHAPES_MAX.get();
        self.open_count += usize::from(has_room);
        has_room
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(in crate::codec) fn add_name(&mut self, name: &'static str) {
        self.open_names.push(name);
    }

    /// Ends a struct with this many fields, and returns the position of its shape.
    #[inline]
    pub(in crate::codec) fn end_struct(&mut self, names: NameHashes, count: usize) -> u8 {
        let first = self.open_names.len() - count;
        let position = self.shapes.iter().position(|(hash, ..)| *hash == names.hash);
        let position = position.unwrap_or_else(|| self.add_shape(names, first));
        self.open_names.truncate(first);
        self.open_count -= 1;
        position as u8
    }

    /// Adds the shape whose names are the open ones from `first` on, and returns its position.
    fn add_shape(&mut self, NameHashes { hash, family, .. }: NameHashes, first: usize) -> usize {
        let start = self.names.len();
        self.names.extend(&self.open_names[first..]);
        let listed_as = family >> 32 << 32 | hash << 32 >> 32;
        self.shapes.push((hash, listed_as, start..self.names.len()));
        self.shapes.len() - 1
    }
}

pub(super) fn hash_of(names: &[Box<str>]) -> u64 {
    names.iter().fold(0, |hash, name| hash_with(hash, name))
}

// The compiler computes the hash of constant names.
#[cfg_attr(not(debug_assertions), inline(always))]
fn hash_with(hash: u64, name: &str) -> u64 {
    (hash.rotate_left(23) ^ xxh3_64(name.as_bytes())).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
