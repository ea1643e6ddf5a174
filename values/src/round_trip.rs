//! Decides whether a value has come back: decoding must return all data of the value that was encoded.
//!
//! Serde does not promise that. `untagged` takes the first variant that fits, a skipped field gets its default, and a
//! conversion may swap two parts. So each value is decoded once. If its exact hash then differs, it must keep all of
//! its types, and the [diff](crate::diff) may find only these changes:
//!
//! | change | accepted if |
//! |---|---|
//! | the last digits of a float | further round trips come to rest |
//! | the order of a list, or of the bytes in a text | further round trips come to rest, or two decodings differ there too, from as early a position to as late a one |

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Display;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{Codec, CodecError, Decoder, Encoding, Hashes, Packer, Reason, Value};
use crate::diff::{Differences, Kind, Margins, diff, diff_with_margins};

/// The round trips within which a value must come to rest. A swap of two parts never does.
const SETTLING_ROUNDS: usize = 8;
/// The decodings of which one must differ from the first. A hash map with two entries repeats its order in about
/// half of them.
const DECODINGS_MAX: usize = 64;
/// The most fields that an error names.
const PATHS_MAX: usize = 3;

/// The ways in which a value has changed without a loss.
#[derive(Debug, Default)]
pub struct Changes {
    /// The paths of the floats that were rounded.
    pub rounded: BTreeSet<String>,
    /// True if a list or a text has got another order.
    pub is_reordered: bool,
    /// The value after it has come to rest, in the encoding of the round trips.
    pub settled: Vec<u8>,
    /// The same value with marks.
    pub marked: Vec<u8>,
}

/// Checks a value that was `decoded` from this encoding, against the hashes of the original. `named` returns the
/// original in MessagePack with names. Returns `None` if the two are equal.
#[inline]
pub fn check<'a, T: Serialize + DeserializeOwned>(
    original: &Hashes,
    decoded: &T,
    encoding: Encoding,
    named: impl FnOnce() -> Result<Cow<'a, [u8]>, CodecError>,
) -> Result<Option<Box<Changes>>, CodecError> {
    if Hashes::of(decoded)?.is_exactly(original) {
        return Ok(None);
    }
    check_changed(original, &named()?, decoded, encoding).map(Some)
}

/// Appends a value in MessagePack to `bytes`, and checks it. A rounded value is stored as it has come to rest, so
/// that a replica which has restarted stores the same.
pub fn append_checked<T: Serialize + DeserializeOwned>(
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), CodecError> {
    let encoding = Encoding::MessagePack;
    let start = bytes.len();
    let hashes = Hashes::pack(value, Some(Packer::new(bytes)))?;
    let written = &bytes[start..];
    let changes = check(&hashes, &encoding.decode::<T>(written)?, encoding, || Ok(written.into()))?;
    if let Some(changes) = changes.filter(|changes| !changes.rounded.is_empty()) {
        bytes.splice(start.., changes.settled);
    }
    Ok(())
}

/// Works like [`check`] for a value whose exact hash differs.
#[cold]
pub fn check_changed(
    original: &Hashes,
    named: &[u8],
    decoded: &dyn Value,
    encoding: Encoding,
) -> Result<Box<Changes>, CodecError> {
    let mut last = Written::of(decoded, encoding)?;
    let first = diff(named, &last.marked)?;
    // Equal bytes with another hash are another variant.
    if first.is_empty() || last.hashes.types != original.types {
        return Err(changed(&first, encoding));
    }
    let decoder = decoded.decoder();
    let mut changes = Box::<Changes>::default();
    changes.accept(&first, encoding)?;
    let mut differences = first;
    for _ in 0..SETTLING_ROUNDS {
        let next = last.decoded(decoder)?;
        let margins;
        (differences, margins) = diff_with_margins(last.named(), &next.marked)?;
        changes.accept(&differences, encoding)?;
        if !differences.keys().any(|(kind, _)| *kind == Kind::Rounded) {
            last.excuse_random_order(&next, decoder, &mut differences, &margins)?;
        }
        if differences.is_empty() {
            return Ok(Box::new(Changes {
                settled: last.encoded,
                marked: last.marked,
                ..*changes
            }));
        }
        last = next;
    }
    Err(changed(&differences, encoding))
}

/// Adds advice to the reason why the round trip through an encoding fails.
pub fn refusal(encoding: Encoding, reason: &dyn Display) -> CodecError {
    let advice = match encoding {
        Encoding::MessagePack => {
            "check that `Deserialize` reads all that `Serialize` writes and leaves it as it is, that the variants of an `untagged` \
             enum do not overlap, that a skipped value equals the default of its field, and that no \
             flattened key repeats a field"
        }
        Encoding::Bincode => {
            "bincode does not support `skip_serializing_if`, `flatten`, `tag` and `untagged`, so \
             use `Encoding::MessagePack`"
        }
    };
    CodecError::new(format!("{reason}; {advice}"))
}

impl Changes {
    /// Notes the differences, or fails if one of them loses data.
    fn accept(&mut self, differences: &Differences, encoding: Encoding) -> Result<(), CodecError> {
        for ((kind, _), path) in differences {
            match kind {
                Kind::Rounded => drop(self.rounded.insert(path.clone())),
                Kind::Reordered => self.is_reordered = true,
                _ => return Err(changed(differences, encoding)),
            }
        }
        Ok(())
    }
}

/// The forms of a decoded value.
struct Written {
    encoding: Encoding,
    hashes: Hashes,
    marked: Vec<u8>,
    encoded: Vec<u8>,
    /// The value in MessagePack, if it has another encoding.
    packed: Option<Vec<u8>>,
}

impl Written {
    fn of(value: &dyn Value, encoding: Encoding) -> Result<Self, CodecError> {
        let (hashes, marked) = value.marked()?;
        let is_packed = encoding == Encoding::MessagePack;
        let packed = (!is_packed).then(|| value.encoded(Encoding::MessagePack)).transpose()?;
        Ok(Self { encoding, hashes, marked, encoded: value.encoded(encoding)?, packed })
    }

    fn named(&self) -> &[u8] {
        self.packed.as_ref().unwrap_or(&self.encoded)
    }

    fn decoded(&self, decoder: Decoder) -> Result<Self, CodecError> {
        let mut next = None;
        decoder(self.encoding, &self.encoded, &mut |value| {
            next = Some(Self::of(value, self.encoding)?);
            Ok(())
        })?;
        Ok(next.expect("a decoder lends its value"))
    }

    /// Removes the places in whose order further decodings of this value differ from the `first` one. A hash map
    /// excuses no swap before or after it in the same text.
    fn excuse_random_order(
        &self,
        first: &Self,
        decoder: Decoder,
        reordered: &mut Differences,
        margins: &Margins,
    ) -> Result<(), CodecError> {
        let mut random = Margins::default();
        for _ in 0..DECODINGS_MAX {
            if reordered.is_empty() {
                break;
            }
            random.merge(diff_with_margins(first.named(), &self.decoded(decoder)?.marked)?.1);
            reordered.retain(|(_, place), _| !random.cover(margins, *place));
        }
        Ok(())
    }
}

/// Returns the error that names the gravest differences.
fn changed(differences: &Differences, encoding: Encoding) -> CodecError {
    let is_mild = |kind: Kind| kind >= Kind::Rounded;
    let gravest = differences.keys().next().map(|(kind, _)| is_mild(*kind));
    let named = differences
        .iter()
        .filter(|((kind, _), path)| Some(is_mild(*kind)) == gravest && !path.is_empty());
    let paths = BTreeSet::from_iter(named.map(|(_, path)| path.as_str()));
    let paths = Vec::from_iter(paths.into_iter().take(PATHS_MAX)).join("`, `");
    let place = if paths.is_empty() { String::new() } else { format!(" in `{paths}`") };
    refusal(encoding, &format!("it would come back changed{place}"))
}
