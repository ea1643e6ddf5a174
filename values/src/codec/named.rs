//! Turns a value with [shapes](super::shapes) into the plain MessagePack that it abbreviates.
//!
//! Everything that inspects bytes without their types reads that form. The conversion does not recurse,
//! and holds only one item at a time.

use std::borrow::Cow;
use std::io::{self, Cursor, Read, Take};
use std::sync::Arc;

use rmp::Marker;
use rmp::encode::{write_map_len, write_str};

use super::CodecError;
use super::markers::SHAPE;
use super::shapes::{Shape, Shapes, read_entry};
use crate::codec::Reason;

/// Reads one value with shapes, and yields it with names.
pub struct Named<R> {
    /// The value. The limit is the number of the bytes that remain of a text or another scalar.
    source: Take<R>,
    /// The bytes that precede those of the source.
    ready: Cursor<Vec<u8>>,
    table: Arc<[Shape]>,
    /// The first byte of the value, if it was read already.
    first: Option<u8>,
    open: Vec<OpenStruct>,
    /// The number of the items before the next field of the innermost open struct, or else before the end.
    items_left: u64,
}

struct OpenStruct {
    /// The position of its shape in the table, and that of its next name in the shape.
    shape: usize,
    next_name: usize,
    /// The items that were left around the struct.
    outer_items_left: u64,
}

impl Shapes {
    /// Returns a value in MessagePack with the names of all fields.
    pub fn named<'a>(&self, mut value: &'a [u8]) -> Result<Cow<'a, [u8]>, CodecError> {
        let table = self.take_table(&mut value)?;
        if table.is_empty() {
            return Ok(value.into());
        }
        let mut named = Vec::with_capacity(2 * value.len());
        append_named(&table.into(), value, &mut named).map(|()| named.into())
    }
}

/// Appends the items of a value with the names of all fields. Its structs have these shapes.
pub fn append_named(
    table: &Arc<[Shape]>,
    items: &[u8],
    named: &mut Vec<u8>,
) -> Result<(), CodecError> {
    let mut reader = Named::of_items(Arc::clone(table), None, items);
    reader.ready = Cursor::new(std::mem::take(named));
    while reader.read_head().map_err(CodecError::decoding)? {
        let len = reader.source.limit() as usize;
        let data = reader.source.get_mut().split_off(..len);
        let ended = || CodecError::decoding(io::ErrorKind::UnexpectedEof);
        reader.ready.get_mut().extend_from_slice(data.ok_or_else(ended)?);
    }
    *named = reader.ready.into_inner();
    Ok(())
}

impl<R: Read> Named<R> {
    /// Begins to read a value whose table has all names.
    pub fn new(mut value: R) -> io::Result<Self> {
        let first = read_byte(&mut value)?;
        if first != SHAPE {
            return Ok(Self::of_items(Arc::default(), Some(first), value));
        }
        let count = read_byte(&mut value)?;
        let mut read_shape = |_| {
            let (hash, shape) = read_entry(&mut value)?;
            Shapes::default().complete(hash, shape)
        };
        let table = (0..count).map(&mut read_shape).collect::<Result<_, _>>();
        Ok(Self::of_items(table.map_err(io::Error::other)?, None, value))
    }

    fn of_items(table: Arc<[Shape]>, first: Option<u8>, items: R) -> Self {
        let ready = Cursor::default();
        Self { source: items.take(0), ready, table, first, open: Vec::new(), items_left: 1 }
    }

    /// Appends the next name and the head of the next item to the ready bytes, and limits the source to the data of
    /// that item. Returns false at the end of the value.
    fn read_head(&mut self) -> io::Result<bool> {
        let Self { source, ready, table, first, open, items_left } = self;
        let ready = ready.get_mut();
        while *items_left == 0 {
            let Some(innermost) = open.last_mut() else { return Ok(false) };
            if let Some(name) = table[innermost.shape].names().get(innermost.next_name) {
                write_str(ready, name)?;
                innermost.next_name += 1;
                *items_left = 1;
            } else {
                *items_left = innermost.outer_items_left;
                open.pop();
            }
        }
        *items_left -= 1;
        source.set_limit(0);
        let byte = first.take().map_or_else(|| read_byte(source.get_mut()), Ok)?;
        if byte == SHAPE {
            let shape = usize::from(read_byte(source.get_mut())?);
            let names = table.get(shape).ok_or(io::ErrorKind::InvalidData)?.names();
            write_map_len(ready, names.len() as u32)?;
            open.push(OpenStruct { shape, next_name: 0, outer_items_left: *items_left });
            *items_left = 0;
            return Ok(true);
        }
        ready.push(byte);
        let mut length = |len_bytes: usize| {
            let mut length = [0; size_of::<u64>()];
            let digits = &mut length[size_of::<u64>() - len_bytes..];
            source.get_mut().read_exact(digits)?;
            ready.extend_from_slice(digits);
            io::Result::Ok(u64::from_be_bytes(length))
        };
        let (items, data_bytes) = match Marker::from_u8(byte) {
            Marker::FixArray(len) => (len.into(), 0),
            Marker::Array16 => (length(2)?, 0),
            Marker::Array32 => (length(4)?, 0),
            Marker::FixMap(len) => (2 * u64::from(len), 0),
            Marker::Map16 => (2 * length(2)?, 0),
            Marker::Map32 => (2 * length(4)?, 0),
            Marker::FixStr(len) => (0, len.into()),
            Marker::Str8 | Marker::Bin8 => (0, length(1)?),
            Marker::Str16 | Marker::Bin16 => (0, length(2)?),
            Marker::Str32 | Marker::Bin32 => (0, length(4)?),
            // An extension also has the byte of its type.
            Marker::Ext8 => (0, length(1)? + 1),
            Marker::Ext16 => (0, length(2)? + 1),
            Marker::Ext32 => (0, length(4)? + 1),
            Marker::U8 | Marker::I8 => (0, 1),
            Marker::U16 | Marker::I16 | Marker::FixExt1 => (0, 2),
            Marker::FixExt2 => (0, 3),
            Marker::U32 | Marker::I32 | Marker::F32 => (0, 4),
            Marker::FixExt4 => (0, 5),
            Marker::U64 | Marker::I64 | Marker::F64 => (0, 8),
            Marker::FixExt8 => (0, 9),
            Marker::FixExt16 => (0, 17),
            _ => (0, 0),
        };
        *items_left = items_left.saturating_add(items);
        source.set_limit(data_bytes);
        Ok(true)
    }
}

impl<R: Read> Read for Named<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let has_ready = self.ready.position() < self.ready.get_ref().len() as u64;
        if !has_ready && self.source.limit() > 0 {
            return self.source.read(into);
        }
        if !has_ready {
            self.ready.get_mut().clear();
            self.ready.set_position(0);
            self.read_head()?;
        }
        self.ready.read(into)
    }
}

#[inline]
fn read_byte(from: &mut impl Read) -> io::Result<u8> {
    let mut byte = [0];
    from.read_exact(&mut byte).map(|()| byte[0])
}
