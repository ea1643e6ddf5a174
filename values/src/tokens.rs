//! Reads the items of MessagePack one by one, without their types. The bytes may have [`Marks`] or shapes.

use rmp::Marker;

use crate::codec::markers::{Marks, NIL, SHAPE, U8, U16, U32, U64};
use crate::codec::packer::SOME_NIL;
use crate::codec::{CodecError, Reason};

/// A scalar, or the beginning or the end of a collection.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Token<'a> {
    /// Nil inside this many `Some`s.
    Nil(u8),
    Bool(bool),
    Integer(i128),
    Float(f64),
    NarrowFloat(f32),
    Text(&'a [u8]),
    Bytes(&'a [u8]),
    /// The type of an extension, and its data.
    Extension(&'a [u8]),
    Array(u32),
    Map(u32),
    /// A struct, with the position of its shape.
    Shaped(u8),
    /// The marks that are items.
    Struct,
    Flat,
    Skipped,
    End,
}

/// A token, and the marks before it.
#[derive(Clone, Copy)]
pub(crate) struct Head<'a> {
    pub(crate) marks: Marks,
    pub(crate) token: Token<'a>,
}

impl<'a> Head<'a> {
    /// Reads the next head of bytes without shapes.
    #[inline(always)]
    pub(crate) fn take(bytes: &mut &'a [u8]) -> Result<Self, CodecError> {
        let mut marks = Marks::default();
        loop {
            let token = match Token::take(bytes)? {
                Token::Shaped(mark) => match Marks(mark) {
                    Marks::STRUCT => Token::Struct,
                    Marks::FLAT => Token::Flat,
                    Marks::SKIPPED => Token::Skipped,
                    Marks::END => Token::End,
                    _ => {
                        marks.0 |= mark;
                        continue;
                    }
                },
                token => token,
            };
            return Ok(Self { marks, token });
        }
    }
}

impl<'a> Token<'a> {
    /// Reads the next token of bytes without marks.
    #[inline(always)]
    pub(crate) fn take(bytes: &mut &'a [u8]) -> Result<Self, CodecError> {
        Self::try_take(bytes).ok_or_else(malformed)
    }

    /// Returns the number in the bytes of a 128-bit number.
    #[inline]
    pub(crate) fn widened(self) -> Self {
        match self {
            Self::Bytes(bytes) => {
                bytes.try_into().map_or(self, |wide| Self::Integer(i128::from_be_bytes(wide)))
            }
            _ => self,
        }
    }

    #[inline(always)]
    fn try_take(bytes: &mut &'a [u8]) -> Option<Self> {
        Some(match *bytes.split_off_first()? {
            number @ ..=0x7f => Self::Integer(number.into()),
            text @ 0xa0..=0xbf => Self::Text(bytes.split_off(..usize::from(text & 31))?),
            SHAPE => Self::Shaped(*bytes.split_off_first()?),
            NIL => Self::Nil(0),
            U8 => Self::Integer(number::<1>(bytes)?.into()),
            U16 => Self::Integer(number::<2>(bytes)?.into()),
            U32 => Self::Integer(number::<4>(bytes)?.into()),
            U64 => Self::Integer(number::<8>(bytes)?.into()),
            byte => return Self::take_rarer(Marker::from_u8(byte), bytes),
        })
    }

    #[inline(always)]
    fn take_rarer(marker: Marker, bytes: &mut &'a [u8]) -> Option<Self> {
        Some(match marker {
            Marker::False => Self::Bool(false),
            Marker::True => Self::Bool(true),
            Marker::FixNeg(number) => Self::Integer(number.into()),
            Marker::I8 => Self::Integer((number::<1>(bytes)? as i8).into()),
            Marker::I16 => Self::Integer((number::<2>(bytes)? as i16).into()),
            Marker::I32 => Self::Integer((number::<4>(bytes)? as i32).into()),
            Marker::I64 => Self::Integer((number::<8>(bytes)? as i64).into()),
            Marker::F32 => Self::NarrowFloat(f32::from_bits(number::<4>(bytes)? as u32)),
            Marker::F64 => Self::Float(f64::from_bits(number::<8>(bytes)?)),
            Marker::Str8 => Self::Text(data(number::<1>(bytes)?, bytes)?),
            Marker::Str16 => Self::Text(data(number::<2>(bytes)?, bytes)?),
            Marker::Str32 => Self::Text(data(number::<4>(bytes)?, bytes)?),
            Marker::Bin8 => Self::Bytes(data(number::<1>(bytes)?, bytes)?),
            Marker::Bin16 => Self::Bytes(data(number::<2>(bytes)?, bytes)?),
            Marker::Bin32 => Self::Bytes(data(number::<4>(bytes)?, bytes)?),
            Marker::FixArray(len) => Self::Array(len.into()),
            Marker::Array16 => Self::Array(number::<2>(bytes)? as u32),
            Marker::Array32 => Self::Array(number::<4>(bytes)? as u32),
            Marker::FixMap(len) => Self::Map(len.into()),
            Marker::Map16 => Self::Map(number::<2>(bytes)? as u32),
            Marker::Map32 => Self::Map(number::<4>(bytes)? as u32),
            Marker::FixExt1 => Self::extension(1, bytes)?,
            Marker::FixExt2 => Self::extension(2, bytes)?,
            Marker::FixExt4 => Self::extension(4, bytes)?,
            Marker::FixExt8 => Self::extension(8, bytes)?,
            Marker::FixExt16 => Self::extension(16, bytes)?,
            Marker::Ext8 => Self::extension(number::<1>(bytes)?, bytes)?,
            Marker::Ext16 => Self::extension(number::<2>(bytes)?, bytes)?,
            Marker::Ext32 => Self::extension(number::<4>(bytes)?, bytes)?,
            _ => return None,
        })
    }

    fn extension(len: u64, bytes: &mut &'a [u8]) -> Option<Self> {
        Some(match data(len + 1, bytes)? {
            [kind, somes] if kind.cast_signed() == SOME_NIL => Self::Nil(*somes),
            extension => Self::Extension(extension),
        })
    }
}

/// Takes the next value with all of its parts. It does not recurse, because the sender chooses the depth.
pub(crate) fn take_value<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], CodecError> {
    let start = *bytes;
    let mut items_left = 1_u64;
    // The items between two marks need no count.
    let mut open_structs = 0_u64;
    while items_left > 0 || open_structs > 0 {
        let token = Head::take(bytes)?.token;
        if open_structs == 0 {
            items_left -= 1;
        }
        match token {
            Token::Struct | Token::Flat => open_structs += 1,
            Token::End => open_structs = open_structs.checked_sub(1).ok_or_else(malformed)?,
            Token::Array(len) if open_structs == 0 => items_left += u64::from(len),
            Token::Map(len) if open_structs == 0 => items_left += 2 * u64::from(len),
            _ => {}
        }
    }
    Ok(&start[..start.len() - bytes.len()])
}

#[cold]
pub(crate) fn malformed() -> CodecError {
    CodecError::decoding("it is no MessagePack")
}

#[inline(always)]
fn number<const N: usize>(bytes: &mut &[u8]) -> Option<u64> {
    let (digits, rest) = bytes.split_first_chunk::<N>()?;
    *bytes = rest;
    Some(digits.iter().fold(0, |number, digit| number << 8 | u64::from(*digit)))
}

#[inline]
fn data<'a>(len: u64, bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    bytes.split_off(..usize::try_from(len).ok()?)
}
