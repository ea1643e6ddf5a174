//! The sum of a response: its data sum without the floats. Each replica computes it for each command, so this pass
//! keeps only that sum, and takes the sums of names from their shapes.

use smallvec::SmallVec;

use super::Options;
use super::sums::Sums;
use crate::codec::shapes::Shape;
use crate::codec::{CodecError, mix};
use crate::tokens::{Token, malformed};

/// A collection whose parts are being read.
#[derive(Clone, Copy)]
struct Collection<'a> {
    keys: Keys<'a>,
    /// The number of its remaining values. The keys of a map count too.
    left: usize,
    sum: u64,
}

#[derive(Clone, Copy)]
enum Keys<'a> {
    None,
    /// The sum of the last key of a map.
    Last(u64),
    Names(&'a [u64]),
}

/// Returns the data sum of a response, without its floats. Its structs may refer to these shapes.
pub fn of_response(mut items: &[u8], shapes: &[Shape]) -> Result<u64, CodecError> {
    let mut outer = SmallVec::<Collection<'_>, 8>::new();
    let mut open = Collection { keys: Keys::None, left: 1, sum: 0 };
    loop {
        let mut begin = |keys, left| {
            outer.push(open);
            open = Collection { keys, left, sum: 0 };
        };
        match Token::take(&mut items)? {
            Token::Array(len) => begin(Keys::None, len as usize),
            Token::Map(len) => begin(Keys::Last(0), (len as usize).saturating_mul(2)),
            Token::Shaped(shape) => {
                let names =
                    shapes.get(usize::from(shape)).ok_or_else(malformed)?.name_sums(of_name);
                begin(Keys::Names(names), names.len());
            }
            Token::Integer(number) => open.add(number as u64), // `add` mixes it.
            scalar => open.add(Sums::of_scalar(scalar, Options::default()).outline),
        }
        while open.left == 0 {
            let value = mix(matches!(open.keys, Keys::None).into(), open.sum);
            let Some(parent) = outer.pop() else { return Ok(value) };
            open = parent;
            open.add(value);
        }
    }
}

/// Returns the sum of the name of a field.
fn of_name(name: &str) -> u64 {
    Sums::of_scalar(Token::Text(name.as_bytes()), Options::default()).outline
}

impl Collection<'_> {
    #[inline(always)]
    fn add(&mut self, value: u64) {
        self.left -= 1;
        let key = match &mut self.keys {
            Keys::None => 0,
            Keys::Names(names) => names[names.len() - 1 - self.left],
            Keys::Last(key) if self.left.is_multiple_of(2) => *key,
            Keys::Last(key) => return *key = value,
        };
        self.sum = self.sum.wrapping_add(mix(key, value));
    }
}
