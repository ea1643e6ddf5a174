//! The diff of two encodings of a value: the bytes that a release has *got*, and its *own*, which it writes after
//! it has decoded them. Only the own bytes have marks.
//!
//! The diff goes by name in a struct, by key in a map, and by position in a tuple. It first matches the elements of a
//! sequence, so that it can tell another order from other data. It has no limit of fields.

mod matching;

use std::collections::BTreeMap;

use crate::codec::markers::Marks;
use crate::codec::stack::{Stack, too_deep};
use crate::codec::{CodecError, float_bits, is_decimal, mix, without_sign_of_zero};
use crate::digest::{Options, Reader};
use crate::tokens::{Head, Token, take_value};
use matching::{exact_sum, match_up};

/// The error that rounding may cause: some hundred units in the last place, or the nanosecond of a time.
const RELATIVE_ERROR_MAX: f64 = 1e-13;
const NARROW_RELATIVE_ERROR_MAX: f64 = 1e-6;
const ABSOLUTE_ERROR_MAX: f64 = 2e-9;
/// The most characters of a name in a path.
const NAME_CHARS_MAX: usize = 100;

/// The way in which a part differs. The gravest one is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The own bytes lack a field that has data.
    Unknown,
    /// The own bytes lack a field that is zero or empty, and that may have been inside a `Some`. Nil is no difference.
    UnknownEmpty,
    /// The part has another value, variant or length.
    Changed,
    /// The part has another form, such as a float for an integer.
    Retyped,
    /// Only the own bytes have this field.
    Added,
    /// A float differs in its last digits.
    Rounded,
    /// A list or a text has the same elements or bytes in another order.
    Reordered,
}

/// The path of each difference, by its kind and by a hash of its place. Unlike a path, a place tells the positions
/// in a tuple apart.
pub type Differences = BTreeMap<(Kind, u64), String>;

/// Lists the differences between plain MessagePack and that with marks.
pub fn diff(got: &[u8], own: &[u8]) -> Result<Differences, CodecError> {
    diff_with_margins(got, own).map(|(found, _)| found)
}

/// Works like [`diff`], and also says how far each change of an order reaches.
pub(crate) fn diff_with_margins(
    got: &[u8],
    own: &[u8],
) -> Result<(Differences, Margins), CodecError> {
    let mut diff =
        Diff { found: Differences::new(), margins: Margins::default(), stack: Stack::default() };
    diff.compare(got, own, &Path { parent: None, name: b"", place: 0 })?;
    Ok((diff.found, diff.margins))
}

/// For each place with another order, the numbers of bytes or elements that have stayed at its start and at its end.
#[derive(Default)]
pub(crate) struct Margins(BTreeMap<u64, (usize, usize)>);

impl Margins {
    pub(crate) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(place, margins)| self.add(place, margins));
    }

    /// Returns whether the changes at a place reach at least as far as the other ones.
    pub(crate) fn cover(&self, other: &Self, place: u64) -> bool {
        let both = self.0.get(&place).zip(other.0.get(&place));
        both.is_some_and(|(own, others)| own.0 <= others.0 && own.1 <= others.1)
    }

    fn add(&mut self, place: u64, (start, end): (usize, usize)) {
        let known = self.0.entry(place).or_insert((start, end));
        *known = (start.min(known.0), end.min(known.1));
    }
}

struct Diff {
    found: Differences,
    margins: Margins,
    stack: Stack,
}

struct Path<'a> {
    parent: Option<&'a Path<'a>>,
    name: &'a [u8],
    place: u64,
}

/// A key and its value.
type Entry<'a> = (&'a [u8], &'a [u8]);

impl Diff {
    fn compare(&mut self, got: &[u8], own: &[u8], at: &Path<'_>) -> Result<(), CodecError> {
        if self.stack.is_spent() {
            return Err(too_deep(&at.text()));
        }
        if got == own {
            return Ok(());
        }
        let (mut got_parts, mut own_parts) = (got, own);
        let got_token = Head::take(&mut got_parts)?.token;
        let head = Head::take(&mut own_parts)?;
        match (got_token, head.token) {
            (Token::Array(_), Token::Array(_))
            | (Token::Map(_), Token::Map(_) | Token::Struct | Token::Flat)
                if exact_sum(got)? == exact_sum(own)? => {}
            (Token::Array(_), Token::Array(_)) => {
                self.compare_elements(&parts(got_parts)?, &parts(own_parts)?, head.marks, at)?;
            }
            (Token::Map(_), Token::Map(_) | Token::Struct | Token::Flat) => {
                self.compare_entries(entries(got_parts)?, entries(own_parts)?, head, at)?;
            }
            _ => match compare_scalars(got_token, head) {
                // A parser that falls back to a default does not convert the value.
                Some(Kind::Retyped)
                    if head.marks.has(Marks::VARIANT) || has_data(got)? && !has_data(own)? =>
                {
                    self.note(Kind::Changed, at)
                }
                Some(kind) => {
                    if let (
                        Token::Text(one) | Token::Bytes(one),
                        Token::Text(other) | Token::Bytes(other),
                    ) = (got_token, head.token)
                    {
                        let pairs = || one.iter().zip(other);
                        let is_equal = |(one, other): &(&u8, &u8)| one == other;
                        let margins = (
                            pairs().take_while(is_equal).count(),
                            pairs().rev().take_while(is_equal).count(),
                        );
                        self.margins.add(at.place, margins);
                    }
                    self.note(kind, at);
                }
                None => {}
            },
        }
        Ok(())
    }

    fn compare_elements(
        &mut self,
        got: &[&[u8]],
        own: &[&[u8]],
        marks: Marks,
        at: &Path<'_>,
    ) -> Result<(), CodecError> {
        if got.len() != own.len() {
            self.note(Kind::Changed, at);
            return Ok(());
        }
        if marks.has(Marks::TUPLE) {
            let mut pairs = (1..).zip(got.iter().zip(own));
            return pairs
                .try_for_each(|(step, (got, own))| self.compare(got, own, &at.below(b"*", step)));
        }
        let inside = at.below(b"*", 0);
        let outer = std::mem::take(&mut self.found);
        for (got_at, own_at) in match_up(got, own)?.pairs {
            if got_at != own_at && !marks.has(Marks::SET) {
                self.note(Kind::Reordered, at);
                self.margins.add(at.place, (got_at, got.len() - 1 - got_at));
            }
            self.compare(got[got_at], own[own_at], &inside)?;
        }
        // Elements that have gained a field with data cannot be matched, and those of a set have no positions.
        if marks.has(Marks::SET) && self.found.keys().any(|(kind, _)| *kind == Kind::Added) {
            self.found.retain(|(kind, _), _| *kind != Kind::Changed);
        }
        let inner = std::mem::replace(&mut self.found, outer);
        self.found.extend(inner);
        Ok(())
    }

    fn compare_entries(
        &mut self,
        got: Vec<Entry<'_>>,
        own: Vec<Entry<'_>>,
        head: Head<'_>,
        at: &Path<'_>,
    ) -> Result<(), CodecError> {
        let is_name = |(key, _): &Entry<'_>| {
            let is_literal = || first_head(key).is_some_and(|key| key.marks.has(Marks::LITERAL));
            head.token == Token::Struct
                || head.marks.has(Marks::VARIANT)
                || head.token == Token::Flat && is_literal()
        };
        let (mut fields, keyed): (Vec<_>, Vec<_>) = own.into_iter().partition(is_name);
        fields.retain(|(_, value)| {
            first_head(value).is_some_and(|value| value.token != Token::Skipped)
        });
        let mut rest = Vec::new();
        for (key, value) in got {
            match fields.iter().position(|(name, _)| text(name) == text(key)) {
                Some(field) => self.compare(value, fields.remove(field).1, &at.named(key))?,
                None => rest.push((key, value)),
            }
        }
        let matched = match_up(&keys(&rest), &keys(&keyed))?;
        for (got_at, own_at) in &matched.pairs {
            self.compare(rest[*got_at].0, keyed[*own_at].0, &at.below(b"", 1))?;
            self.compare(rest[*got_at].1, keyed[*own_at].1, &at.below(b"*", 0))?;
        }
        if matches!(head.token, Token::Map(_)) {
            if rest.len() != keyed.len() {
                self.note(Kind::Changed, at);
            }
            return Ok(());
        }
        for (key, value) in matched.unmatched.into_iter().map(|got_at| rest[got_at]) {
            if first_head(value).is_some_and(|value| value.token != Token::Nil(0)) {
                let kind = if has_data(value)? { Kind::Unknown } else { Kind::UnknownEmpty };
                self.note(kind, &at.named(key));
            }
        }
        for (name, _) in fields {
            self.note(Kind::Added, &at.named(name));
        }
        if matched.pairs.len() < keyed.len() {
            self.note(Kind::Added, &at.below(b"*", 0));
        }
        Ok(())
    }

    fn note(&mut self, kind: Kind, at: &Path<'_>) {
        self.found.entry((kind, at.place)).or_insert_with(|| at.text());
    }
}

fn compare_scalars(got: Token<'_>, own: Head<'_>) -> Option<Kind> {
    let changed_if = |differs: bool| differs.then_some(Kind::Changed);
    let (got, own_token) = if own.marks.has(Marks::WIDE) {
        (got.widened(), own.token.widened())
    } else {
        (got, own.token)
    };
    if let (Some((one, error)), Some((other, other_error))) = (float(got), float(own_token)) {
        let error_max = ABSOLUTE_ERROR_MAX.max(error.max(other_error) * one.abs());
        let is_close =
            (one - other).abs() <= error_max && one.is_finite() && one != 0.0 && other != 0.0;
        let kind = if is_close { Kind::Rounded } else { Kind::Changed };
        return (float_bits(one) != float_bits(other)).then_some(kind);
    }
    match (got, own_token) {
        (Token::Text(one), Token::Text(other)) if own.marks.has(Marks::VARIANT) => {
            changed_if(one != other)
        }
        (Token::Text(one), Token::Text(other)) => {
            compare_bytes(without_sign_of_zero(one), without_sign_of_zero(other))
        }
        (Token::Text(one) | Token::Bytes(one), Token::Text(other) | Token::Bytes(other)) => {
            compare_bytes(one, other)
        }
        _ if std::mem::discriminant(&got) == std::mem::discriminant(&own_token) => {
            changed_if(got != own_token)
        }
        _ => Some(Kind::Retyped),
    }
}

fn compare_bytes(one: &[u8], other: &[u8]) -> Option<Kind> {
    let counts = |bytes: &[u8]| {
        let mut counts = [0_u32; 256];
        bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        counts
    };
    if one == other {
        None
    } else if counts(one) == counts(other) && !is_decimal(one.strip_prefix(b"-").unwrap_or(one)) {
        Some(Kind::Reordered)
    } else {
        Some(Kind::Changed)
    }
}

/// Returns a float, with the relative error that its width allows.
fn float(token: Token<'_>) -> Option<(f64, f64)> {
    match token {
        Token::Float(float) => Some((float, RELATIVE_ERROR_MAX)),
        Token::NarrowFloat(float) => Some((float.into(), NARROW_RELATIVE_ERROR_MAX)),
        _ => None,
    }
}

fn has_data(value: &[u8]) -> Result<bool, CodecError> {
    Ok(Reader::sums(value, Options::default())?.has_data)
}

fn first_head(mut value: &[u8]) -> Option<Head<'_>> {
    Head::take(&mut value).ok()
}

fn text(value: &[u8]) -> Option<&[u8]> {
    let Token::Text(text) = first_head(value)?.token else { return None };
    Some(text)
}

/// Splits the bytes after the head of a collection into its parts.
fn parts(mut bytes: &[u8]) -> Result<Vec<&[u8]>, CodecError> {
    let mut parts = Vec::new();
    while first_head(bytes).is_some_and(|head| head.token != Token::End) {
        parts.push(take_value(&mut bytes)?);
    }
    Ok(parts)
}

fn entries(bytes: &[u8]) -> Result<Vec<Entry<'_>>, CodecError> {
    Ok(parts(bytes)?.as_chunks().0.iter().map(|[key, value]| (*key, *value)).collect())
}

fn keys<'a>(entries: &[Entry<'a>]) -> Vec<&'a [u8]> {
    entries.iter().map(|(key, _)| *key).collect()
}

impl<'a> Path<'a> {
    fn below(&'a self, name: &'a [u8], step: u64) -> Self {
        Self { parent: Some(self), name, place: mix(self.place, step) }
    }

    fn named(&'a self, key: &'a [u8]) -> Self {
        let name = text(key).unwrap_or(b"*");
        self.below(name, xxhash_rust::xxh3::xxh3_64(name))
    }

    fn text(&self) -> String {
        let names = std::iter::successors(Some(self), |path| path.parent).map(|path| path.name);
        let shorten = |name| format!("{:.NAME_CHARS_MAX$}", String::from_utf8_lossy(name));
        let mut names = Vec::from_iter(names.filter(|name| !name.is_empty()).map(shorten));
        names.reverse();
        names.join(".")
    }
}
