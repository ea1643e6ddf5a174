//! Detects unknown fields, which serde silently drops while it decodes a value. A node would
//! otherwise execute only a part of a command or a query from a later release.
//!
//! The caller encodes the decoded value again, and this module compares the field paths of the two
//! MessagePack encodings. A value is refused if it was sent with data at a path that the second
//! encoding lacks. Fields that are nil do not count, and neither do positions in arrays.
//! The comparison does not recurse, because the sender chooses the depth.

use std::collections::BTreeMap;

use rmp::Marker;
use rmp::decode::{read_array_len, read_map_len, read_nil};
use rmpv::ValueRef;
use serde::Serialize;

use super::digest::Digester;
use crate::codec::json::NUMBER_NAME;
use crate::codec::{CodecError, Encoding};

/// The most characters of a name in an error.
const NAME_CHARS_MAX: usize = 100;

/// Fails if `sent` has a value besides nil at a path at which `kept` has none. Both are MessagePack.
pub(crate) fn check_kept(sent: &[u8], kept: &[u8]) -> Result<(), CodecError> {
    if sent == kept {
        return Ok(());
    }
    let mut paths = Paths::default();
    paths.add(kept)?;
    let known = paths.steps.len();
    paths.add(sent)?;
    if paths.steps.len() == known {
        return Ok(());
    }
    Err(CodecError::new(format!("the field `{}` is unknown", paths.text(known))))
}

/// Fails if `sent`, in MessagePack, has a number of serde_json that was `decoded` as a map. A build without
/// the feature `arbitrary_precision` does that to a number that is [not plain](crate::codec::json).
pub(crate) fn check_numbers(sent: &[u8], decoded: &impl Serialize) -> Result<(), CodecError> {
    let name = NUMBER_NAME.as_bytes();
    if !sent.windows(name.len()).any(|window| window[0] == name[0] && window == name) {
        return Ok(());
    }
    let kept = Encoding::MessagePack.encode(decoded)?;
    let mut paths = Paths::default();
    paths.add(&kept)?;
    if !paths.has_number || Digester::default().add(0, decoded)?.has_long_number {
        return Ok(());
    }
    Err(CodecError::new(
        "a JSON number has more digits than this build can hold; switch on the feature \
         `arbitrary_precision` of serde_json on all nodes"
            .into(),
    ))
}

/// The number of the parent's path, and a name.
type PathPart<'a> = (Option<usize>, &'a str);

/// Numbers paths without copying them, so that a long name above many values costs nothing.
#[derive(Default)]
struct Paths<'a> {
    steps: Vec<PathPart<'a>>,
    numbers: BTreeMap<PathPart<'a>, usize>,
    /// True if the struct of a number of serde_json was met. Its field adds no path.
    has_number: bool,
}

/// The next parts of a collection. A number is that of the collection's path.
#[derive(Clone, Copy)]
enum Parts {
    Values(Option<usize>),
    Entries(Option<usize>),
}

impl<'a> Paths<'a> {
    fn add(&mut self, mut bytes: &'a [u8]) -> Result<(), CodecError> {
        let mut open = vec![(Parts::Values(None), 1)];
        while let Some((parts, left)) = open.pop() {
            if left == 0 {
                continue;
            }
            open.push((parts, left - 1));
            let token = read_token(&mut bytes)?;
            match (parts, token) {
                (Parts::Values(path), Token::Array(len)) => open.push((Parts::Values(path), len)),
                (Parts::Values(path), Token::Map(len)) => open.push((Parts::Entries(path), len)),
                (Parts::Values(_), Token::Scalar(_)) => {}
                (Parts::Entries(path), key) => {
                    let name = key.skip(&mut bytes)?.unwrap_or("*");
                    let is_nil = read_nil(&mut &bytes[..]).is_ok();
                    let is_number = name == NUMBER_NAME;
                    self.has_number |= is_number;
                    let path =
                        if is_nil || is_number { path } else { Some(self.number((path, name))) };
                    open.push((Parts::Values(path), 1));
                }
            }
        }
        Ok(())
    }

    fn number(&mut self, step: PathPart<'a>) -> usize {
        *self.numbers.entry(step).or_insert_with(|| {
            self.steps.push(step);
            self.steps.len() - 1
        })
    }

    fn text(&self, number: usize) -> String {
        let (parent, name) = self.steps[number];
        let parent = parent.map(|it| self.text(it) + ".").unwrap_or_default();
        format!("{parent}{name:.NAME_CHARS_MAX$}")
    }
}

/// The start of a collection with its length, or any other value with its text.
enum Token<'a> {
    Array(u32),
    Map(u32),
    Scalar(Option<&'a str>),
}

impl<'a> Token<'a> {
    /// Skips the rest of the value that begins with this token. Returns its text, if it is a string.
    fn skip(self, bytes: &mut &[u8]) -> Result<Option<&'a str>, CodecError> {
        let mut left = self.parts();
        while left > 0 {
            left = left - 1 + read_token(bytes)?.parts();
        }
        Ok(if let Self::Scalar(text) = self { text } else { None })
    }

    fn parts(&self) -> u64 {
        match *self {
            Self::Array(len) => len.into(),
            Self::Map(len) => 2 * u64::from(len),
            Self::Scalar(_) => 0,
        }
    }
}

fn read_token<'a>(bytes: &mut &'a [u8]) -> Result<Token<'a>, CodecError> {
    Ok(match bytes.first().copied().map(Marker::from_u8) {
        Some(Marker::FixArray(_) | Marker::Array16 | Marker::Array32) => {
            Token::Array(read_array_len(bytes).map_err(CodecError::decoding)?)
        }
        Some(Marker::FixMap(_) | Marker::Map16 | Marker::Map32) => {
            Token::Map(read_map_len(bytes).map_err(CodecError::decoding)?)
        }
        _ => match rmpv::decode::read_value_ref(bytes).map_err(CodecError::decoding)? {
            ValueRef::String(text) => Token::Scalar(text.into_str()),
            _ => Token::Scalar(None),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_field_below_any_depth_and_after_keys_that_are_collections() {
        let nested =
            |leaf: &[u8]| [b"\x81\x92\x01\x81\xa1k\x02", &[0x91; 100_000][..], leaf].concat();
        let kept = nested(b"\x81\xa1a\x01");
        assert_eq!(check_kept(&nested(b"\x82\xa1b\xc0\xa1a\x02"), &kept), Ok(()));
        let error =
            check_kept(&nested(b"\x82\xa1a\x01\xa1b\x02"), &kept).expect_err("b is dropped");
        assert_eq!(error.to_string(), "the field `*.b` is unknown");
    }
}
