//! The low-level MessagePack writer: appends single items to a buffer.
//!
//! An integer of up to 64 bits takes its shortest form. A collection of unknown length gets its
//! header inserted at the end, and one that has announced a wrong length is an error. `Some(None)`
//! is written as an extension, so that it stays distinct from `None`.

use std::convert::Infallible;
use std::mem;

use rmp::encode::{self, ByteBuf, ValueWriteError};

use super::markers::{Marks, NIL, SHAPE, SHORT_ARRAY, SHORT_MAP, SHORT_TEXT, U8, U16, U32, U64};
use super::shapes::{NameHashes, Table};
use super::{Codec, CodecError, Encoding};
use crate::codec::Reason;

/// The type of the extension for `Some(None)`. Applications may use only types from 0 on.
pub(crate) const SOME_NIL: i8 = -b'K'.cast_signed();
/// The name under which types such as `rmpv::Value` serialize an extension of their own.
pub(crate) const EXTENSION_NAME: &str = "_ExtStruct";
/// The longest text whose length is part of its first byte.
const SHORT_BYTES_MAX: usize = 31;
/// The size from which data reserves capacity for the items after it, so that they do not double
/// the buffer.
const LONG_BYTES: usize = 1024;

type Done = Result<(), CodecError>;

/// Appends items to a buffer, and gives the buffer back when it is dropped, also in a panic.
pub struct Packer<'a> {
    buffer: ByteBuf,
    owner: &'a mut Vec<u8>,
    /// Takes the names of the structs. Without it, a struct is a map.
    table: Option<&'a mut Table>,
    is_marked: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Collection {
    Array,
    Map,
}

/// The place in the buffer for the position of a struct's shape.
#[derive(Clone, Copy)]
pub(crate) struct OpenStruct(usize);

/// The length of a collection whose parts are being written.
#[derive(Clone, Copy)]
pub(crate) enum Length {
    Written(usize),
    /// The length is inserted at this position in the end.
    DueAt(usize),
    /// A mark ends the collection.
    Open,
}

impl<'a> Packer<'a> {
    /// Returns a writer of plain MessagePack.
    #[inline]
    pub fn new(bytes: &'a mut Vec<u8>) -> Self {
        Self { buffer: mem::take(bytes).into(), owner: bytes, table: None, is_marked: false }
    }

    /// Returns a writer of one value, whose structs refer to the [shapes](super::shapes) in a table.
    #[inline]
    pub fn with_shapes(bytes: &'a mut Vec<u8>, table: &'a mut Table) -> Self {
        table.begin_value();
        Self { buffer: mem::take(bytes).into(), owner: bytes, table: Some(table), is_marked: false }
    }

    /// Returns a writer that adds [`Marks`].
    pub(crate) fn with_marks(bytes: &'a mut Vec<u8>) -> Self {
        Self { buffer: mem::take(bytes).into(), owner: bytes, table: None, is_marked: true }
    }

    /// Writes a mark, if this writer adds marks.
    #[inline]
    pub(crate) fn mark(&mut self, mark: Marks) {
        if self.is_marked {
            self.write_mark(mark);
        }
    }

    fn write_mark(&mut self, mark: Marks) {
        self.buffer().extend_from_slice(&[SHAPE, mark.0]);
    }

    #[inline]
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        self.buffer.as_mut_vec()
    }

    #[inline]
    pub(crate) fn natural(&mut self, value: u64) {
        let buffer = self.buffer();
        let (marker, len) = match value {
            0..0x80 => return buffer.push(value as u8),
            0x80..0x100 => (U8, 1),
            0x100..0x1_0000 => (U16, 2),
            0x1_0000..0x1_0000_0000 => (U32, 4),
            _ => (U64, 8),
        };
        let mut item = [marker; 9];
        item[1..].copy_from_slice(&value.rotate_right(8 * len).to_be_bytes());
        // A copy of a fixed size is quicker than one of the exact size.
        let end = buffer.len() + 1 + len as usize;
        buffer.extend_from_slice(&item);
        buffer.truncate(end);
    }

    pub(crate) fn integer(&mut self, value: i64) {
        written(encode::write_sint(&mut self.buffer, value));
    }

    pub(crate) fn f32(&mut self, value: f32) {
        written(encode::write_f32(&mut self.buffer, value));
    }

    pub(crate) fn f64(&mut self, value: f64) {
        written(encode::write_f64(&mut self.buffer, value));
    }

    #[inline]
    pub(crate) fn bool(&mut self, value: bool) {
        let Ok(()) = encode::write_bool(&mut self.buffer, value);
    }

    pub(crate) fn wide(&mut self, value: u128) {
        self.mark(Marks::WIDE);
        written(encode::write_bin(&mut self.buffer, &value.to_be_bytes()));
    }

    #[inline]
    pub(crate) fn text(&mut self, text: &str) -> Done {
        if text.len() > SHORT_BYTES_MAX {
            return self.long_text(text);
        }
        self.buffer().push(SHORT_TEXT + text.len() as u8);
        self.buffer().extend_from_slice(text.as_bytes());
        Ok(())
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Done {
        written(encode::write_bin_len(&mut self.buffer, length(bytes.len())?));
        self.data(bytes);
        Ok(())
    }

    /// Writes nil inside this many `Some`s.
    #[inline]
    pub(crate) fn nil(&mut self, somes: u8) {
        if somes == 0 { self.buffer().push(NIL) } else { self.nested_nil(somes) }
    }

    fn nested_nil(&mut self, somes: u8) {
        written(encode::write_ext_meta(&mut self.buffer, 1, SOME_NIL));
        self.buffer().push(somes);
    }

    /// Writes an extension, whose type and data are given as an encoded pair.
    pub(crate) fn extension(&mut self, pair: &[u8]) -> Done {
        let (kind, data): (i8, bytes::Bytes) = Encoding::MessagePack.decode(pair)?;
        written(encode::write_ext_meta(&mut self.buffer, length(data.len())?, kind));
        self.data(&data);
        Ok(())
    }

    /// Begins the map from the name of a variant to its contents.
    #[inline]
    pub(crate) fn variant(&mut self, name: &str) -> Done {
        self.begin(Collection::Map, Some(1))?;
        self.text(name)
    }

    #[inline]
    pub(crate) fn begin(
        &mut self,
        kind: Collection,
        len: Option<usize>,
    ) -> Result<Length, CodecError> {
        let Some(len @ 0..16) = len else { return self.begin_any(kind, len) };
        let marker = match kind {
            Collection::Array => SHORT_ARRAY,
            Collection::Map => SHORT_MAP,
        };
        self.buffer().push(marker + len as u8);
        Ok(Length::Written(len))
    }

    /// Begins a struct with `len` fields. Returns `None` if it is written as a map.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn begin_struct(&mut self, len: usize) -> Result<Option<OpenStruct>, CodecError> {
        if self.is_marked {
            self.write_mark(Marks::STRUCT);
            return Ok(None);
        }
        let at = self.buffer().len() + 1;
        let table = self.table.as_mut().filter(|_| len > 0);
        if !table.is_some_and(|table| table.begin_struct()) {
            return self.begin(Collection::Map, Some(len)).map(|_| None);
        }
        self.buffer().extend_from_slice(&[SHAPE, 0]);
        Ok(Some(OpenStruct(at)))
    }

    /// Writes the name of a field, or adds it to the shape of its struct.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn name(&mut self, open: Option<OpenStruct>, name: &'static str) -> Done {
        let (Some(_), Some(table)) = (open, &mut self.table) else { return self.text(name) };
        table.add_name(name);
        Ok(())
    }

    /// Notes a field that `skip_serializing_if` leaves out.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn skip(&mut self, name: &'static str) -> Done {
        if self.is_marked {
            self.text(name)?;
            self.write_mark(Marks::SKIPPED);
        }
        Ok(())
    }

    /// Ends a struct with `count` fields.
    #[inline]
    pub(crate) fn end_struct(&mut self, open: Option<OpenStruct>, names: NameHashes, count: usize) {
        match (open, &mut self.table) {
            (Some(OpenStruct(at)), Some(table)) => {
                self.buffer.as_mut_vec()[at] = table.end_struct(names, count);
            }
            _ => self.mark(Marks::END),
        }
    }

    fn begin_any(&mut self, kind: Collection, len: Option<usize>) -> Result<Length, CodecError> {
        if self.is_marked && matches!((kind, len), (Collection::Map, None)) {
            self.write_mark(Marks::FLAT);
            return Ok(Length::Open);
        }
        let Some(len) = len else { return Ok(Length::DueAt(self.buffer().len())) };
        written(match kind {
            Collection::Array => encode::write_array_len(&mut self.buffer, length(len)?),
            Collection::Map => encode::write_map_len(&mut self.buffer, length(len)?),
        });
        Ok(Length::Written(len))
    }

    /// Ends a collection of `count` elements or entries.
    #[inline]
    pub(crate) fn end(&mut self, kind: Collection, len: Length, count: usize) -> Done {
        match len {
            Length::Written(len) if len == count => Ok(()),
            Length::Written(len) => Err(miscounted(len, count)),
            Length::DueAt(start) => self.insert_length(kind, start, count),
            Length::Open => {
                self.write_mark(Marks::END);
                Ok(())
            }
        }
    }

    fn insert_length(&mut self, kind: Collection, start: usize, count: usize) -> Done {
        let mut head = Vec::new();
        Packer::new(&mut head).begin(kind, Some(count))?;
        self.buffer().splice(start..start, head);
        Ok(())
    }

    fn long_text(&mut self, text: &str) -> Done {
        written(encode::write_str_len(&mut self.buffer, length(text.len())?));
        self.data(text.as_bytes());
        Ok(())
    }

    /// Appends bytes as they are.
    pub(crate) fn data(&mut self, data: &[u8]) {
        if data.len() >= LONG_BYTES {
            self.buffer().reserve(data.len() + LONG_BYTES / 8);
        }
        self.buffer().extend_from_slice(data);
    }
}

impl Drop for Packer<'_> {
    #[inline]
    fn drop(&mut self) {
        mem::swap(self.buffer.as_mut_vec(), self.owner);
    }
}

/// Returns the number of `Some`s around a value, if MessagePack can hold it.
#[inline]
pub(crate) fn somes(count: u64) -> Result<u8, CodecError> {
    count.try_into().map_err(|_| CodecError::encoding("it has more than 255 nested options"))
}

#[inline]
fn written<T>(result: Result<T, ValueWriteError<Infallible>>) {
    let Ok(_) = result;
}

#[inline]
fn length(len: usize) -> Result<u32, CodecError> {
    u32::try_from(len).map_err(|_| CodecError::encoding("a length in it exceeds 32 bits"))
}

#[cold]
fn miscounted(len: usize, count: usize) -> CodecError {
    CodecError::encoding(format!("a collection announces {len} elements, but has {count}"))
}
