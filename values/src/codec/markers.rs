//! The *markers* of MessagePack that the fast paths of the encoder and the decoder use. A marker is
//! the first byte of an item, and names its type. The specification of MessagePack fixes the
//! values.
//!
//! A short map, array or text has no length field: its length is added to its marker.

pub(crate) const NIL: u8 = 0xc0;
/// MessagePack leaves this byte unused. It begins a table of [shapes](super::shapes), a struct that has one, or [`Marks`].
pub(crate) const SHAPE: u8 = 0xc1;
pub(super) const FALSE: u8 = 0xc2;
pub(super) const TRUE: u8 = 0xc3;
pub(crate) const U8: u8 = 0xcc;
pub(crate) const U16: u8 = 0xcd;
pub(crate) const U32: u8 = 0xce;
pub(crate) const U64: u8 = 0xcf;
pub(super) const MAP_16: u8 = 0xde;

// The length of a short item is added to its marker.
pub(super) const SHORT_MAP: u8 = 0x80;
pub(super) const SHORT_ARRAY: u8 = 0x90;
pub(super) const SHORT_TEXT: u8 = 0xa0;

/// The facts that serde tells the encoder, and that MessagePack does not hold. Only the diff and the digest read
/// them, so marked bytes are never stored or sent.
///
/// ```text
///   a mark:     c1 │ its bits u8
///   a struct:   STRUCT │ for each field: its name │ its value, or SKIPPED │ END
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Marks(pub(crate) u8);

impl Marks {
    // These precede an item.
    pub(crate) const SOME: Self = Self(1);
    /// The bytes are a 128-bit number.
    pub(crate) const WIDE: Self = Self(2);
    /// The text, or the key of the map, names a variant.
    pub(crate) const VARIANT: Self = Self(4);
    /// The text is a bare `str`, as serde passes the tag of an enum and the name of a flattened field.
    pub(crate) const LITERAL: Self = Self(8);
    pub(crate) const TUPLE: Self = Self(16);
    pub(crate) const SET: Self = Self(32);
    /// The map is a [long number](super::json) of serde_json.
    pub(crate) const NUMBER: Self = Self(64);

    // These are items.
    pub(crate) const STRUCT: Self = Self(128);
    /// Begins a map of unknown length, such as a struct with `flatten`. It ends like a struct.
    pub(crate) const FLAT: Self = Self(129);
    pub(crate) const SKIPPED: Self = Self(130);
    pub(crate) const END: Self = Self(131);

    #[inline]
    pub(crate) fn has(self, mark: Self) -> bool {
        self.0 & mark.0 != 0
    }
}
