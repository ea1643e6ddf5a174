//! The hooks through which another module sees a value during the pass that [encodes](super::pack) it.

/// Sees each part of a value. The encoder inlines all calls, so `()` costs nothing.
pub(crate) trait Observer {
    /// The position of a part within the value. One word fits into the registers of a call.
    type Place: Copy;

    /// Returns the place of a part, which is reached from `parent` by this step.
    fn enter<T: ?Sized>(&mut self, parent: Self::Place, step: Descent, part: &T) -> Self::Place;

    /// Notes an item at a place.
    fn on_item(&mut self, place: Self::Place, item: Item<'_>);

    /// Begins a sequence or a map. The result is passed to [`Item::End`].
    fn begin_collection(&mut self) -> bool;

    /// Begins an element of a sequence, or an entry of a map. The result is passed to [`Item::Element`].
    fn begin_element(&mut self) -> u64;
}

/// The way from a value to one of its parts.
#[derive(Clone, Copy)]
pub(crate) enum Descent {
    /// The contents of a newtype, or the outermost value.
    Inside,
    /// A field, or the contents of a variant.
    Name(&'static str),
    /// A field of a tuple.
    Position(usize),
    Element,
    Key,
    /// The value of the key that was just visited.
    Value,
    /// The same, in a struct with `flatten`, whose keys are the names of fields.
    NamedValue,
}

/// Something that serde has passed.
#[derive(Clone, Copy)]
pub(crate) enum Item<'a> {
    Bool(bool),
    /// A number, and the bits of its type.
    Natural(u64, u8),
    Integer(i64, u8),
    Wide(u128),
    Float(f64, u8),
    Char(char),
    Text(&'a str),
    Bytes(&'a [u8]),
    /// An option with this many values.
    Presence(u8),
    /// Nil inside this many `Some`s.
    Nothing(u8),
    /// A unit struct inside this many `Some`s.
    UnitStruct(u8),
    /// The name of a struct or an enum. A tuple has an empty one.
    Type(&'static str),
    Variant(&'static str),
    /// A field that `skip_serializing_if` has left out.
    Skipped(&'static str),
    /// The end of an element, with the result of [`Observer::begin_element`].
    Element(u64),
    /// The end of a collection, with the result of [`Observer::begin_collection`]. Names do not count as keys.
    End {
        is_map: bool,
        has_keys: bool,
        count: usize,
        begun: bool,
    },
    /// An encoded part whose items are not passed: an extension of MessagePack, or a long number of serde_json.
    Opaque(&'a [u8]),
}

impl Observer for () {
    type Place = ();

    #[inline(always)]
    fn enter<T: ?Sized>(&mut self, (): (), _: Descent, _: &T) {}

    #[inline(always)]
    fn on_item(&mut self, (): (), _: Item<'_>) {}

    #[inline(always)]
    fn begin_collection(&mut self) -> bool {
        false
    }

    #[inline(always)]
    fn begin_element(&mut self) -> u64 {
        0
    }
}
