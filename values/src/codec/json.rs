//! The private forms in which serde_json passes numbers and raw texts through serde.
//!
//! With its feature `arbitrary_precision`, which any dependency can switch on, a number is a struct with
//! one text. A build without the feature would read that struct as a map. So a number is written and hashed
//! as it is without the feature, unless its text has more than such a number can hold, as in `1.50`.

use serde::{Serialize, Serializer};

use super::{Codec, CodecError, Encoding};
use crate::codec::Reason;

/// The name of the struct of a number, and of its only field.
pub(crate) const NUMBER_NAME: &str = "$serde_json::private::Number";
/// The name under which a `RawValue` asks for its text, which only serde_json can give.
pub(super) const RAW_VALUE_NAME: &str = "$serde_json::private::RawValue";

/// A number of serde_json, in a build without `arbitrary_precision`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Number {
    Natural(u64),
    Negative(i64),
    Float(f64),
}

impl Number {
    /// Returns the number in the encoded field of the struct, if serde_json would print it as that text.
    #[cold]
    pub(crate) fn in_field(field: &[u8]) -> Option<Self> {
        Self::parse(&Encoding::MessagePack.decode::<String>(field).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        let integer = text.parse().map(Self::Natural).or_else(|_| text.parse().map(Self::Negative));
        match integer {
            // A plain number would print `-0` as `-0.0`.
            Ok(Self::Negative(0)) => None,
            Ok(integer) => Some(integer),
            Err(_) => {
                let float = text.parse().ok().filter(|float: &f64| float.is_finite())?;
                (text.replace("e+", "e") == shortest(float)).then_some(Self::Float(float))
            }
        }
    }
}

impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self::Natural(number) => serializer.serialize_u64(number),
            Self::Negative(number) => serializer.serialize_i64(number),
            Self::Float(number) => serializer.serialize_f64(number),
        }
    }
}

/// Returns the text that serde_json gives a float, without the plus sign of its exponent.
fn shortest(float: f64) -> String {
    if float != 0.0 && !(1e-5..1e16).contains(&float.abs()) {
        format!("{float:e}")
    } else if float.fract() == 0.0 {
        format!("{float}.0")
    } else {
        float.to_string()
    }
}

#[cold]
pub(super) fn raw_value() -> CodecError {
    CodecError::decoding(
        "only serde_json can read a `RawValue`; keep the JSON in a `String` or a `serde_json::Value`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_that_serde_json_prints_is_plain() {
        let floats = (-320..308)
            .flat_map(|power| [1.0, -1.25, 9.87654321].map(|it| it * 10_f64.powi(power)));
        for float in floats.chain([0.0, -0.0, 0.1 + 0.2, f64::MAX]) {
            let text = serde_json::to_string(&float).expect("finite");
            assert_eq!(Number::parse(&text), Some(Number::Float(float)), "{text}");
        }
        assert_eq!(Number::parse(&u64::MAX.to_string()), Some(Number::Natural(u64::MAX)));
        assert_eq!(Number::parse(&i64::MIN.to_string()), Some(Number::Negative(i64::MIN)));
    }

    #[test]
    fn a_text_that_a_plain_number_would_change_is_kept() {
        for text in ["-0", "1.50", "1e3", "18446744073709551616", "0.10000000000000000001", "1e999"]
        {
            assert_eq!(Number::parse(text), None, "{text}");
        }
    }
}
