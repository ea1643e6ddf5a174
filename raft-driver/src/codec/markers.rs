//! The first bytes of the most common items of MessagePack.

pub(super) const NIL: u8 = 0xc0;
pub(super) const U8: u8 = 0xcc;
pub(super) const U16: u8 = 0xcd;
pub(super) const U32: u8 = 0xce;
pub(super) const U64: u8 = 0xcf;
pub(super) const MAP_16: u8 = 0xde;

// The length of a short item is added to its marker.
pub(super) const SHORT_MAP: u8 = 0x80;
pub(super) const SHORT_ARRAY: u8 = 0x90;
pub(super) const SHORT_TEXT: u8 = 0xa0;
