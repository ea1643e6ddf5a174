//! The pass over the bytes: sums up each value from its parts, and shows it to an observer with its location.

use smallvec::SmallVec;

use super::Options;
use super::sums::Sums;
use crate::codec::markers::Marks;
use crate::codec::{CodecError, mix};
use crate::tokens::{Head, Token, malformed};

/// The steps from a collection to its elements or values, and to its keys.
const TO_ELEMENT: u64 = 1;
const TO_KEY: u64 = 2;

/// The location of a value.
#[derive(Clone, Copy, Default)]
pub(super) struct Spot {
    /// The hash of its path, in which keys and positions are left out.
    pub(super) place: u64,
    /// The hash of the keys above it, and that of the keys and the positions.
    pub(super) keys: u64,
    pub(super) position: u64,
    /// The hash of the known sets above it, and that of the tags of the enums around it.
    pub(super) sets: u64,
    pub(super) tags: u64,
    /// The result of [`Observer::enter`].
    pub(super) field: Option<u16>,
    /// True for a direct part of a tuple or an array, whose parts share one field.
    pub(super) is_in_tuple: bool,
    is_in_key: bool,
}

/// Sees each value of a pass.
#[expect(private_interfaces, reason = "only the observers of this module see locations")]
pub(crate) trait Observer {
    /// False if the locations need not be computed.
    const IS_LOCATING: bool = true;

    /// Returns the number of the field at a place, whose path ends with this name.
    fn enter(&mut self, _parent: Option<u16>, _place: u64, _name: &[u8]) -> Option<u16> {
        None
    }

    /// Notes a value. `own` is the data sum of a scalar or of a variant's name, or the number of elements or
    /// keys. It is zero if the value is empty. `order` is the same for the order sum.
    fn on_value(&mut self, _spot: &Spot, _head: Head<'_>, _own: u64, _order: u64) {}
}

impl Observer for () {
    const IS_LOCATING: bool = false;
}

/// A pass that takes its bytes in parts.
pub(crate) struct Reader<O> {
    options: Options,
    pub(crate) observer: O,
    open: SmallVec<Collection, 4>,
    result: Option<Sums>,
    /// The sum over the names of all fields.
    pub(super) names: u64,
    /// One bit for each of those names.
    pub(super) name_bits: u32,
}

/// A collection, a struct or a variant whose parts are being read.
#[derive(Clone, Copy, Default)]
struct Collection {
    form: Form,
    marks: Marks,
    spot: Spot,
    /// The number of its elements or entries: so far, in all, and so far without the fields.
    count: u64,
    len: u64,
    unnamed: u64,
    sums: Sums,
    /// The role of the next value, and the last key.
    next: Role,
    key: Sums,
    /// The place and the field of the next value, or of all elements.
    inner: (u64, Option<u16>),
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Form {
    #[default]
    Array,
    Map,
    Struct,
    Flat,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Role {
    #[default]
    Element,
    Key,
    /// The value after a key that is data, and after the name of a field or a variant.
    Keyed,
    Named,
}

impl Reader<()> {
    pub(crate) fn sums(bytes: &[u8], options: Options) -> Result<Sums, CodecError> {
        let mut reader = Reader::new(options, ());
        reader.feed(bytes)?;
        reader.finish()
    }
}

impl<O: Observer> Reader<O> {
    pub(crate) fn new(options: Options, observer: O) -> Self {
        Self { options, observer, open: SmallVec::new(), result: None, names: 0, name_bits: 0 }
    }

    /// Reads the next items.
    pub(crate) fn feed(&mut self, mut bytes: &[u8]) -> Result<(), CodecError> {
        while !bytes.is_empty() {
            let Head { marks, token } = Head::take(&mut bytes)?;
            let marks = if self.options.has_types { marks } else { Marks::default() };
            // The frequent tokens have arms of their own, so that the compiler drops the other cases there.
            match token {
                Token::Text(name) if self.expects_name(marks) => self.on_name(name),
                Token::Text(text) => self.on_scalar(marks, Token::Text(text)),
                Token::Integer(number) => self.on_scalar(marks, Token::Integer(number)),
                Token::Array(len) => self.begin(marks, Form::Array, len.into()),
                Token::Map(len) => self.begin(marks, Form::Map, len.into()),
                Token::Struct => self.begin(marks, Form::Struct, u64::MAX),
                Token::Flat => self.begin(marks, Form::Flat, u64::MAX),
                Token::End => self.close(),
                _ if marks.has(Marks::WIDE) => self.on_scalar(marks, token.widened()),
                _ => self.on_scalar(marks, token),
            }
        }
        Ok(())
    }

    pub(crate) fn finish(&self) -> Result<Sums, CodecError> {
        self.result.ok_or_else(malformed)
    }

    /// Returns the innermost field that is being read.
    pub(crate) fn present_field(&self) -> Option<u16> {
        self.open.iter().rev().find_map(|collection| collection.spot.field)
    }

    /// Returns whether a text with these marks names a field or a variant.
    #[inline(always)]
    fn expects_name(&self, marks: Marks) -> bool {
        self.open.last().is_some_and(|parent| {
            parent.next == Role::Key
                && (parent.form == Form::Struct
                    || parent.marks.has(Marks::VARIANT)
                    || parent.form == Form::Flat && marks.has(Marks::LITERAL))
        })
    }

    /// Takes the name of a field or a variant as the key of the next value.
    #[inline(always)]
    fn on_name(&mut self, name: &[u8]) {
        let key = Sums::of_scalar(Token::Text(name), self.options);
        self.names = self.names.wrapping_add(key.data);
        self.name_bits |= 1 << (key.data >> 59);
        let Some(parent) = self.open.last_mut() else { return };
        parent.key = key;
        parent.next = Role::Named;
        if O::IS_LOCATING {
            let place = mix(parent.spot.place, key.order);
            parent.inner = (place, self.observer.enter(parent.spot.field, place, name));
        }
    }

    /// Returns the location of the next value.
    #[inline(always)]
    fn locate(&mut self) -> Spot {
        if !O::IS_LOCATING {
            return Spot::default();
        }
        let Some(Collection { marks, spot, count, next, key, inner, .. }) = self.open.last_mut()
        else {
            return Spot { field: self.observer.enter(None, 0, b""), ..Spot::default() };
        };
        let is_known = *next == Role::Named || *next == Role::Element && *count > 0;
        if !is_known {
            let (step, name) =
                if *next == Role::Key { (TO_KEY, &b""[..]) } else { (TO_ELEMENT, &b"*"[..]) };
            let place = mix(spot.place, step);
            *inner = (place, self.observer.enter(spot.field, place, name));
        }
        let own =
            Spot { place: inner.0, field: inner.1, is_in_tuple: marks.has(Marks::TUPLE), ..*spot };
        match next {
            Role::Key => Spot { is_in_key: true, ..own },
            Role::Keyed | Role::Named => Spot {
                keys: mix(spot.keys, key.outline),
                position: mix(spot.position, key.order),
                ..own
            },
            Role::Element if marks.has(Marks::SET) => {
                Spot { sets: mix(spot.sets, spot.place), ..own }
            }
            Role::Element => {
                Spot { position: spot.position.wrapping_add(step_to(spot, *count)), ..own }
            }
        }
    }

    #[inline(always)]
    fn on_scalar(&mut self, marks: Marks, token: Token<'_>) {
        let mut sums = Sums::of_scalar(token, self.options);
        if O::IS_LOCATING {
            let spot = self.locate();
            let (own, order) = if sums.has_data { (sums.data, sums.order) } else { (0, 0) };
            self.observer.on_value(&spot, Head { marks, token }, own, order);
            if marks.has(Marks::LITERAL) || marks.has(Marks::VARIANT) {
                self.on_possible_tag(marks, order);
            }
        }
        if let (Token::Skipped, Some(parent)) = (token, self.open.last_mut()) {
            parent.next = Role::Key;
            return;
        }
        sums.has_data |= marks.has(Marks::SOME);
        if self.deliver(sums) {
            self.close();
        }
    }

    fn on_possible_tag(&mut self, marks: Marks, order: u64) {
        if let Some(parent @ Collection { next: Role::Named, .. }) = self.open.last_mut()
            && (marks.has(Marks::LITERAL) || parent.count == 0)
        {
            parent.spot.tags = mix(parent.spot.tags, order);
        }
    }

    #[inline(never)]
    fn begin(&mut self, marks: Marks, form: Form, len: u64) {
        let spot = self.locate();
        // A copy of a struct that was just written would stall the processor.
        self.open.push(Collection::default());
        let Some(own) = self.open.last_mut() else { return };
        own.form = form;
        own.marks = marks;
        own.spot = spot;
        own.len = len;
        own.next = if form == Form::Array { Role::Element } else { Role::Key };
        if len == 0 {
            self.close();
        }
    }

    /// Adds a complete value to its collection. Returns whether that ends with it.
    #[inline(always)]
    fn deliver(&mut self, value: Sums) -> bool {
        let Options { drops_empty, has_types, .. } = self.options;
        let Some(parent) = self.open.last_mut() else {
            self.result = Some(value);
            return false;
        };
        match parent.next {
            Role::Element => {
                let position = if parent.marks.has(Marks::SET) { 0 } else { parent.count };
                parent.unnamed += 1;
                parent.sums.add(Sums { order: position, ..Sums::default() }, value, true);
            }
            Role::Key => {
                parent.key = value;
                parent.next = Role::Keyed;
                return false;
            }
            Role::Keyed | Role::Named => {
                let is_keyed = parent.next == Role::Keyed;
                let is_data = has_types && is_keyed
                    || !parent.key.is_text
                    || value.has_data
                    || parent.marks.has(Marks::VARIANT);
                parent.unnamed += u64::from(is_keyed);
                parent.next = Role::Key;
                // The struct in a key may gain an empty field too, and its entry must keep its location.
                if is_data || !(drops_empty || parent.spot.is_in_key) {
                    parent.sums.add(parent.key, value, is_data);
                }
            }
        }
        parent.count += 1;
        parent.count == parent.len
    }

    /// Ends the innermost collection, and those that end with it.
    #[inline(never)]
    fn close(&mut self) {
        while let Some(Collection { form, marks, spot, unnamed, sums, key, .. }) = self.open.last()
        {
            let token = match form {
                Form::Array => Token::Array(0),
                Form::Map | Form::Flat => Token::Map(0),
                Form::Struct => Token::Struct,
            };
            let is_variant = marks.has(Marks::VARIANT);
            let (own, order) =
                if is_variant { (key.data, key.order) } else { (*unnamed, *unnamed) };
            self.observer.on_value(spot, Head { marks: *marks, token }, own, order);
            let mut sums = Sums::of_collection(*sums, *form == Form::Array);
            sums.has_data |= marks.has(Marks::SOME);
            self.open.truncate(self.open.len() - 1);
            if !self.deliver(sums) {
                return;
            }
        }
    }
}

/// Returns the step to a position in a list. The first element has the location that it would have in a set.
#[inline]
fn step_to(list: &Spot, position: u64) -> u64 {
    if position == 0 { 0 } else { mix(list.position ^ list.place, position) }
}
