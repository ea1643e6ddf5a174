//! The *markers* of MessagePack that the fast paths of the encoder and the decoder use. A marker is
//! the first byte of an item, and names its type. The specification of MessagePack fixes the
//! values.
//!
//! A short map, array or text has no length field: its length is added to its marker.

pub(super) const NIL: u8 = 0xc0;
/// MessagePack leaves this byte unused. It begins a table of [shapes](super::shapes), or a struct that has one.
pub(super) const SHAPE: u8 = 0xc1;
pub(super) const FALSE: u8 = 0xc2;
pub(super) const TRUE: u8 = 0xc3;
pub(super) const U8: u8 = 0xcc;
pub(super) const U16: u8 = 0xcd;
pub(super) const U32: u8 = 0xce;
pub(super) const U64: u8 = 0xcf;
pub(super) const MAP_16: u8 = 0xde;

// The length of a short item is added to its marker.
pub(super) const SHORT_MAP: u8 = 0x80;
pub(super) const SHORT_ARRAY: u8 = 0x90;
pub(super) const SHORT_TEXT: u8 = 0xa0;
