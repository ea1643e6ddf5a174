//! Decides whether this release has read all that another one has written. Serde drops an unknown field in silence,
//! and `#[serde(other)]` takes an unknown variant for the fallback.
//!
//! The rule is the same for commands, queries and snapshots: the [diff](crate::diff) between the bytes that the
//! release has got and those that it writes may show no other value, and an unknown field only if it is empty.

use crate::codec::json::NUMBER_NAME;
use crate::codec::markers::Marks;
use crate::codec::{CodecError, Reason, Walk};
use crate::diff::{Differences, Kind, diff};
use crate::tokens::{Head, Token};

/// The differences between the MessagePack that a release has got, and the value that it has decoded.
pub struct Reading(Differences);

/// A part that a release cannot read.
#[derive(Debug, PartialEq, Eq)]
pub enum Loss<'a> {
    /// The field with this path is unknown.
    Field(&'a str),
    /// The part with this path is read as another value.
    Value(&'a str),
}

impl Reading {
    /// Compares bytes with names with the value that was decoded from them.
    pub fn of(got: &[u8], decoded: &dyn Walk) -> Result<Self, CodecError> {
        let (_, own) = decoded.marked()?;
        check_numbers(&own)?;
        diff(got, &own).map(Self)
    }

    /// Returns the parts that are lost. The bytes do not tell a zero from `Some(0)`, so `holds_data` decides on
    /// each unknown field. It gets the path, and whether the bytes show data there.
    pub fn losses(
        &self,
        holds_data: impl Fn(&str, bool) -> bool,
    ) -> impl Iterator<Item = Loss<'_>> {
        self.0.iter().filter_map(move |((kind, _), path)| match kind {
            Kind::Unknown | Kind::UnknownEmpty => {
                holds_data(path, *kind == Kind::Unknown).then_some(Loss::Field(path))
            }
            Kind::Changed => Some(Loss::Value(path)),
            Kind::Retyped | Kind::Added | Kind::Rounded | Kind::Reordered => None,
        })
    }
}

impl std::fmt::Display for Loss<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Field(path) => write!(f, "the field `{path}` is unknown"),
            Self::Value("") => f.write_str("it would be read as another variant or value"),
            Self::Value(path) => write!(f, "`{path}` would be read as another variant or value"),
        }
    }
}

/// Fails if a [long number](crate::codec::json) of serde_json was decoded as a map, as it is by a build without the
/// feature `arbitrary_precision`.
fn check_numbers(mut own: &[u8]) -> Result<(), CodecError> {
    let mut is_in_map = false;
    while !own.is_empty() {
        let Head { marks, token } = Head::take(&mut own)?;
        if is_in_map && token == Token::Text(NUMBER_NAME.as_bytes()) {
            return Err(CodecError::new(
                "a JSON number has more digits than this build can hold; switch on the feature \
                 `arbitrary_precision` of serde_json on all nodes"
                    .into(),
            ));
        }
        is_in_map = token == Token::Map(1) && !marks.has(Marks::NUMBER);
    }
    Ok(())
}
