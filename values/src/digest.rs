//! The digest: sums over encoded bytes. It is compiled once, needs no access to the value, and does not recurse.
//!
//! | sum | covers |
//! |---|---|
//! | *data* | everything except order. Each element and each entry is a unit, and a text counts as the bytes that it contains. |
//! | *order* | also the order of those bytes, of lists and of tuples, but not that of maps and known sets |
//!
//! No permutation changes a data sum, so a hash map needs no special case, however a type writes it. Neither
//! sum covers the sign of a zero, or the width of a number.
//!
//! Reports, keys and rows store these sums, so any change of them is a new format.

mod fields;
mod reader;
mod report;
mod response;
mod sums;
mod usage;

use crate::codec::{CodecError, mix};
pub(crate) use fields::{Fields, WHOLE};
pub(crate) use reader::Reader;
pub(crate) use report::Class;
pub use report::Digest;
pub use response::of_response;
pub use usage::{Usage, is_tagged, outermost_names};

/// The choices of one pass.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    /// True if the marks count. Otherwise, marked bytes have the sums of plain ones, and any text key may be a field.
    pub(crate) has_types: bool,
    /// True if the order sum is wanted.
    pub(crate) has_order: bool,
    /// True if an empty field counts like one that is missing.
    pub(crate) drops_empty: bool,
    /// True if floats that differ only in their last digits should mostly count alike.
    pub(crate) is_coarse: bool,
}

/// Returns the data sum of a row with a key. An empty entry does not count, so that a release may add a field.
pub fn of_row(key: u64, row: &[u8]) -> Result<u64, CodecError> {
    let options = Options { drops_empty: true, ..Options::default() };
    Ok(mix(key, Reader::sums(row, options)?.data))
}

/// The sums by which a retry is recognised.
#[derive(Clone, Copy, Debug)]
pub struct CommandSums {
    /// The data sum and the order sum, without the fields that are empty.
    pub data: u64,
    /// See `data`.
    pub order: u64,
    /// The data sum with those fields, which is comparable only if the commands have the same `names`.
    pub whole: u64,
    /// The sum over the names of all fields.
    pub names: u64,
    /// One bit for each name. A release that adds a field keeps all bits.
    pub name_bits: u32,
}

impl CommandSums {
    /// Sums up a command with marks.
    pub fn of(marked: &[u8]) -> Result<Self, CodecError> {
        let options = Options { has_types: true, has_order: true, ..Options::default() };
        let sparse = Reader::sums(marked, Options { drops_empty: true, ..options })?;
        let mut reader = Reader::new(Options { has_order: false, ..options }, ());
        reader.feed(marked)?;
        let whole = reader.finish()?.data;
        Ok(Self {
            data: sparse.data,
            order: sparse.order,
            whole,
            names: reader.names,
            name_bits: reader.name_bits,
        })
    }
}
