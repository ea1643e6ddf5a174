//! The pass over the bytes: sums up each value from its parts, and shows it to an observer with its location.

use xxhash_rust::xxh3::xxh3_64;

use crate::codec::markers::Marks;
use crate::codec::shapes::Shape;
use crate::codec::{CodecError, float_bits, mix, without_sign_of_zero};
use crate::tokens::{Head, Token, malformed};

/// The amount that each byte adds to the data sum of a text.
const WEIGHTS: [u64; 256] = {
    let mut weights = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        weights[byte] = mix(mix(byte as u64, 1), 2);
        byte += 1;
    }
    weights
};
/// The steps from a collection to its elements or values, and to its keys.
const TO_ELEMENT: u64 = 1;
const TO_KEY: u64 = 2;

/// The choices of one pass.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options<'a> {
    /// The shapes to which the bytes refer. Without them, the bytes may have marks.
    pub(crate) shapes: Option<&'a [Shape]>,
    /// True if the marks count. Otherwise, marked bytes have the sums of plain ones, and any text key may be a field.
    pub(crate) has_types: bool,
    /// True if the order sum is wanted.
    pub(crate) has_order: bool,
    /// True if an empty field counts like one that is missing.
    pub(crate) drops_empty: bool,
    /// True if floats that differ only in their last digits should mostly count alike.
    pub(crate) is_coarse: bool,
}

/// The sums of one value.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sums {
    /// The data sum without the floats.
    pub(crate) outline: u64,
    pub(crate) data: u64,
    pub(crate) order: u64,
    /// False for nil, zero, `false`, an empty text or collection, and a struct that has only such fields.
    pub(crate) has_data: bool,
    /// True for a text, which as a key without marks may be the name of a field.
    is_text: bool,
}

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
pub(crate) struct Reader<'a, O> {
    options: Options<'a>,
    pub(crate) observer: O,
    open: Vec<Collection>,
    result: Option<Sums>,
    /// The sum over the names of all fields.
    pub(super) names: u64,
    /// One bit for each of those names.
    pub(super) name_bits: u32,
}

/// A collection, a struct or a variant whose parts are being read.
struct Collection {
    head: Head<'static>,
    spot: Spot,
    /// The number of its elements or entries: so far, in all, and so far without the fields.
    count: u64,
    len: u64,
    unnamed: u64,
    sums: Sums,
    /// The key of the next value, and whether it names a field or a variant.
    key: Option<(Sums, bool)>,
    /// The place and the field of that value, or of all elements.
    inner: (u64, Option<u16>),
    /// The sums of a variant's name.
    variant: Sums,
}

impl Reader<'_, ()> {
    pub(crate) fn sums(bytes: &[u8], options: Options<'_>) -> Result<Sums, CodecError> {
        let mut reader = Reader::new(options, ());
        reader.feed(bytes)?;
        reader.finish()
    }
}

impl<'a, O: Observer> Reader<'a, O> {
    pub(crate) fn new(options: Options<'a>, observer: O) -> Self {
        Self { options, observer, open: Vec::new(), result: None, names: 0, name_bits: 0 }
    }

    /// Reads the next items.
    pub(crate) fn feed(&mut self, mut bytes: &[u8]) -> Result<(), CodecError> {
        while !bytes.is_empty() {
            let mut head = match self.options.shapes {
                Some(_) => Head { marks: Marks::default(), token: Token::take(&mut bytes)? },
                None => Head::take(&mut bytes)?,
            };
            if !self.options.has_types {
                head.marks = Marks::default();
            } else if head.marks.has(Marks::WIDE) {
                head.token = head.token.widened();
            }
            self.on_head(head)?;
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

    #[inline(always)]
    fn on_head(&mut self, head: Head<'_>) -> Result<(), CodecError> {
        if let Some(parent @ Collection { key: None, .. }) = self.open.last() {
            match (parent.head.token, head.token) {
                (_, Token::End) => {
                    let sums = self.close();
                    self.deliver(sums);
                    return Ok(());
                }
                (Token::Shaped(shape), _) => {
                    let shape = self.shape(shape)?;
                    self.on_name(shape.names()[parent.count as usize].as_bytes());
                }
                (outer, Token::Text(name))
                    if outer == Token::Struct
                        || parent.head.marks.has(Marks::VARIANT)
                        || outer == Token::Flat && head.marks.has(Marks::LITERAL) =>
                {
                    self.on_name(name);
                    return Ok(());
                }
                _ => {}
            }
        }
        let spot = self.locate();
        let (token, len) = match head.token {
            Token::Array(len) => (Token::Array(len), len.into()),
            Token::Map(len) => (Token::Map(len), len.into()),
            Token::Shaped(shape) => (Token::Shaped(shape), self.shape(shape)?.names().len() as u64),
            Token::Struct => (Token::Struct, u64::MAX),
            Token::Flat => (Token::Flat, u64::MAX),
            _ => {
                self.on_scalar(&spot, head);
                return Ok(());
            }
        };
        let head = Head { marks: head.marks, token };
        let sums = Sums::default();
        self.open.push(Collection {
            head,
            spot,
            count: 0,
            len,
            unnamed: 0,
            sums,
            key: None,
            inner: (0, None),
            variant: sums,
        });
        if len == 0 {
            let sums = self.close();
            self.deliver(sums);
        }
        Ok(())
    }

    fn shape(&self, position: u8) -> Result<&'a Shape, CodecError> {
        self.options.shapes.and_then(|all| all.get(usize::from(position))).ok_or_else(malformed)
    }

    /// Takes the name of a field or a variant as the key of the next value.
    #[inline(always)]
    fn on_name(&mut self, name: &[u8]) {
        let key = self.scalar(Token::Text(name));
        self.names = self.names.wrapping_add(key.data);
        self.name_bits |= 1 << (key.data >> 59);
        let Some(parent) = self.open.last_mut() else { return };
        parent.key = Some((key, true));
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
        let Some(Collection { head, spot, count, key, inner, .. }) = self.open.last_mut() else {
            return Spot { field: self.observer.enter(None, 0, b""), ..Spot::default() };
        };
        let is_array = matches!(head.token, Token::Array(_));
        let is_key = !is_array && key.is_none();
        let is_known = matches!(key, Some((_, true))) || is_array && *count > 0;
        if !is_known {
            let (step, name) = if is_key { (TO_KEY, &b""[..]) } else { (TO_ELEMENT, &b"*"[..]) };
            let place = mix(spot.place, step);
            *inner = (place, self.observer.enter(spot.field, place, name));
        }
        let own = Spot {
            place: inner.0,
            field: inner.1,
            is_in_tuple: head.marks.has(Marks::TUPLE),
            ..*spot
        };
        match key {
            _ if is_key => Spot { is_in_key: true, ..own },
            Some((key, _)) => Spot {
                keys: mix(spot.keys, key.outline),
                position: mix(spot.position, key.order),
                ..own
            },
            None if head.marks.has(Marks::SET) => Spot { sets: mix(spot.sets, spot.place), ..own },
            None => Spot { position: spot.position.wrapping_add(step_to(spot, *count)), ..own },
        }
    }

    #[inline(always)]
    fn on_scalar(&mut self, spot: &Spot, head: Head<'_>) {
        let mut sums = self.scalar(head.token);
        if O::IS_LOCATING {
            let (own, order) = if sums.has_data { (sums.data, sums.order) } else { (0, 0) };
            self.observer.on_value(spot, head, own, order);
            if let Some(parent @ Collection { key: Some((_, true)), .. }) = self.open.last_mut()
                && (head.marks.has(Marks::LITERAL)
                    || head.marks.has(Marks::VARIANT) && parent.count == 0)
            {
                parent.spot.tags = mix(parent.spot.tags, order);
            }
        }
        if let (Token::Skipped, Some(parent)) = (head.token, self.open.last_mut()) {
            parent.key = None;
            return;
        }
        sums.has_data |= head.marks.has(Marks::SOME);
        self.deliver(sums);
    }

    #[inline(always)]
    fn scalar(&self, token: Token<'_>) -> Sums {
        let plain = |kind: u64, bits: u64| {
            let hash = mix(kind, bits);
            Sums { outline: hash, data: hash, order: hash, has_data: bits != 0, is_text: false }
        };
        let float = |float: f64| {
            let float = if self.options.is_coarse { (float as f32).into() } else { float };
            Sums { outline: 3, ..plain(3, float_bits(float)) }
        };
        let text = |text: &[u8]| {
            let weight =
                text.iter().fold(0_u64, |sum, byte| sum.wrapping_add(WEIGHTS[usize::from(*byte)]));
            let order = if self.options.has_order { xxh3_64(text) } else { 0 };
            Sums { order, ..plain(4, weight) }
        };
        match token {
            Token::Integer(number) => {
                let high = (number >> 64) as u64;
                Sums { has_data: number != 0, ..plain(mix(1, high), number as u64) }
            }
            Token::Text(bytes) => Sums { is_text: true, ..text(without_sign_of_zero(bytes)) },
            Token::Bytes(bytes) | Token::Extension(bytes) => text(bytes),
            Token::Float(number) => float(number),
            Token::NarrowFloat(number) => float(number.into()),
            Token::Bool(is_true) => plain(2, is_true.into()),
            Token::Nil(somes) => plain(5, somes.into()),
            _ => Sums::default(),
        }
    }

    /// Adds a complete value to its collection, and closes the collections that end with it.
    #[inline(always)]
    fn deliver(&mut self, mut value: Sums) {
        let Options { drops_empty, has_types, .. } = self.options;
        while let Some(parent) = self.open.last_mut() {
            match (parent.head.token, parent.key.take()) {
                (Token::Array(_), _) => {
                    let position = if parent.head.marks.has(Marks::SET) { 0 } else { parent.count };
                    parent.unnamed += 1;
                    parent.add(Sums { order: position, ..Sums::default() }, value, true);
                }
                (_, None) => {
                    parent.key = Some((value, false));
                    return;
                }
                (_, Some((key, _))) if parent.head.marks.has(Marks::VARIANT) => {
                    parent.variant = key;
                    parent.add(key, value, true);
                }
                (_, Some((key, is_name))) => {
                    let is_data = has_types && !is_name || !key.is_text || value.has_data;
                    parent.unnamed += u64::from(!is_name);
                    // The struct in a key may gain an empty field too, and its entry must keep its location.
                    if is_data || !(drops_empty || parent.spot.is_in_key) {
                        parent.add(key, value, is_data);
                    }
                }
            }
            parent.count += 1;
            if parent.count < parent.len {
                return;
            }
            value = self.close();
        }
        self.result = Some(value);
    }

    fn close(&mut self) -> Sums {
        let Some(Collection { head, spot, unnamed, sums, variant, .. }) = self.open.pop() else {
            return Sums::default();
        };
        if head.marks.has(Marks::VARIANT) {
            self.observer.on_value(&spot, head, variant.data, variant.order);
        } else {
            self.observer.on_value(&spot, head, unnamed, unnamed);
        }
        let kind = if matches!(head.token, Token::Array(_)) { 6 } else { 7 };
        Sums {
            outline: mix(kind, sums.outline),
            data: mix(kind, sums.data),
            order: mix(kind, sums.order),
            has_data: sums.has_data || head.marks.has(Marks::SOME),
            is_text: false,
        }
    }
}

impl Collection {
    /// Adds an entry, or an element whose key is its position.
    #[inline(always)]
    fn add(&mut self, key: Sums, value: Sums, is_data: bool) {
        let sums = &mut self.sums;
        sums.outline = sums.outline.wrapping_add(mix(key.outline, value.outline));
        sums.data = sums.data.wrapping_add(mix(key.data, value.data));
        sums.order = sums.order.wrapping_add(mix(key.order, value.order));
        sums.has_data |= is_data;
    }
}

/// Returns the step to a position in a list. The first element has the location that it would have in a set.
#[inline]
fn step_to(list: &Spot, position: u64) -> u64 {
    if position == 0 { 0 } else { mix(list.position ^ list.place, position) }
}
