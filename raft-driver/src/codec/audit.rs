//! Records the texts, bytes and floats in MessagePack that a round trip must keep.
//!
//! A parser that gets such a value directly may normalise it. But serde drops the value of an unknown or
//! skipped field, and behind `tag`, `untagged` and `flatten` it does so out of the decoder's sight. So
//! a value may change only as far as it is known to have reached a parser:
//!
//! | the decoder gives the value to | it may come back as |
//! |---|---|
//! | a parser | any other value; but a text with a number keeps that number |
//! | serde's buffer | the same number, a float that differs by rounding, or the same bytes in another order |
//! | nothing | itself |

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The error that rounding may cause: some hundred units in the last place, or the nanosecond of a time.
const RELATIVE_ERROR_MAX: f64 = 1e-13;
const NARROW_RELATIVE_ERROR_MAX: f64 = 1e-6;
const ABSOLUTE_ERROR_MAX: f64 = 2e-9;

/// The values that one decoding has met, in no order.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    sum: u64,
    /// The floats in serde's buffer, each with the relative error that its width allows.
    floats: Vec<(f64, f64)>,
}

enum Receiver {
    Parser,
    Buffer,
    Nothing,
}

impl Receiver {
    /// Recognises a visitor by the name of the type that it makes.
    fn of(type_name: &str) -> Self {
        match type_name.starts_with("serde") {
            true if type_name.ends_with("IgnoredAny") => Self::Nothing,
            true if type_name.contains("Content") => Self::Buffer,
            _ => Self::Parser,
        }
    }
}

impl Audit {
    /// Returns whether `again`, the audit of a decoded value's own encoding, has kept all that it must.
    pub(crate) fn matches(mut self, mut again: Self) -> bool {
        for floats in [&mut self.floats, &mut again.floats] {
            floats.sort_by(|one, other| one.0.total_cmp(&other.0));
        }
        let is_close = |(&(one, error), &(other, _)): (&(f64, f64), &(f64, f64))| {
            one.total_cmp(&other).is_eq()
                || (one - other).abs() <= ABSOLUTE_ERROR_MAX.max(error * one.abs())
        };
        self.sum == again.sum
            && self.floats.len() == again.floats.len()
            && self.floats.iter().zip(&again.floats).all(is_close)
    }

    #[cold]
    pub(super) fn on_data(&mut self, data: &[u8], type_name: &str) {
        let number = str::from_utf8(data).ok().and_then(|text| text.parse::<f64>().ok());
        self.add(match (Receiver::of(type_name), number.filter(|number| number.is_finite())) {
            (Receiver::Nothing, _) => xxh3_64(data),
            // Adding zero removes the sign of a zero.
            (_, Some(number)) => xxh3_64(&(number + 0.0).to_le_bytes()),
            (Receiver::Buffer, None) => {
                let mut sorted = data.to_vec();
                sorted.sort_unstable();
                xxh3_64_with_seed(&sorted, 1)
            }
            (Receiver::Parser, None) => 0,
        });
    }

    #[cold]
    pub(super) fn on_f32(&mut self, float: f32, type_name: &str) {
        self.on_float(float.into(), NARROW_RELATIVE_ERROR_MAX, type_name);
    }

    #[cold]
    pub(super) fn on_f64(&mut self, float: f64, type_name: &str) {
        self.on_float(float, RELATIVE_ERROR_MAX, type_name);
    }

    fn on_float(&mut self, float: f64, error: f64, type_name: &str) {
        match Receiver::of(type_name) {
            Receiver::Nothing => self.add(xxh3_64(&float.to_le_bytes())),
            Receiver::Buffer => self.floats.push((float, error)),
            Receiver::Parser => {}
        }
    }

    fn add(&mut self, hash: u64) {
        self.sum = self.sum.wrapping_add(hash);
    }
}
