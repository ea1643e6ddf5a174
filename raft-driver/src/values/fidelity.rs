//! Round-trip check: decoding must return the value that was encoded.
//!
//! Serde does not promise that: `untagged` takes the first variant that fits, a skipped field gets
//! its default, and bincode takes the next field for one that was skipped. So every command,
//! response and state is decoded once, and compared with the original in serde's data model.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::digest::{Digester, Rules, Summary};
use crate::codec::{CodecError, Encoding};

/// The initial capacity of the buffer for a row. The tables keep only a copy.
const USUAL_ROW_BYTES: usize = 512;

/// A value that is being encoded.
pub(crate) struct Original<'a, T> {
    pub(crate) value: &'a T,
    /// The digester to which the value was added, and the summary that it returned.
    pub(crate) digester: &'a Digester,
    pub(crate) summary: Summary,
    pub(crate) encoding: Encoding,
}

impl<T: Serialize> Original<'_, T> {
    /// Fails unless `decoded` equals the original. `own` is the encoding that the app has chosen.
    #[inline(always)]
    pub(crate) fn check(&self, decoded: &T, own: Encoding) -> Result<(), CodecError> {
        if self.digester.summarize(decoded)?.identity == self.summary.identity {
            return Ok(());
        }
        Err(self.refusal(changed(&fields_of(self.value)?, &fields_of(decoded)?), own))
    }

    /// Adds advice to the reason why the round trip fails.
    pub(crate) fn refusal(&self, reason: impl std::fmt::Display, own: Encoding) -> CodecError {
        refusal(self.encoding, own, &reason)
    }
}

/// Encodes the value of a row after `gap` zeros. Also returns a hash of its data, which depends neither
/// on empty fields nor on the order of hash maps.
pub(crate) fn encode_row<T: Serialize + DeserializeOwned>(
    value: &T,
    gap: usize,
) -> Result<(Vec<u8>, u64), CodecError> {
    let mut digester = Digester::for_total(Rules::Fields);
    let mut row = Vec::with_capacity(USUAL_ROW_BYTES);
    row.resize(gap, 0);
    let summary = digester.add_and_pack(0, value, Some(&mut row))?;
    let decoded: T = Encoding::MessagePack.decode(&row[gap..])?;
    if digester.summarize(&decoded)?.identity != summary.identity {
        return Err(CodecError::new(changed(&fields_of(value)?, &fields_of(&decoded)?)));
    }
    Ok((row, digester.total))
}

/// Returns the fields of a value, with their paths.
fn fields_of(value: &impl Serialize) -> Result<Digester, CodecError> {
    let mut digester = Digester::new(Rules::Fields);
    digester.add(0, value)?;
    Ok(digester)
}

/// Describes where a decoded value differs from the original.
pub(crate) fn changed(original: &Digester, decoded: &Digester) -> String {
    let only_in = |one: &Digester, other: &Digester| {
        let id = one.digest.used().find(|id| other.digest.lacks(*id))?;
        Some(one.path(id).to_owned())
    };
    let differing = original.digest.difference(&decoded.digest);
    let path = only_in(original, decoded)
        .or_else(|| only_in(decoded, original))
        .or_else(|| Some(original.path(differing?).to_owned()));
    match path.filter(|path| !path.is_empty()) {
        Some(path) => format!("it would come back changed in `{path}`"),
        None => "it would come back changed".into(),
    }
}

/// Adds advice to the reason why the round trip through an encoding fails. The app has chosen
/// `own`.
pub(crate) fn refusal(
    encoding: Encoding,
    own: Encoding,
    reason: &dyn std::fmt::Display,
) -> CodecError {
    let advice = match (encoding, own) {
        (Encoding::MessagePack, _) => {
            "check that the variants of an `untagged` enum do not overlap, that a skipped value \
             equals the default of its field, and that no flattened key repeats a field"
        }
        (Encoding::Bincode, Encoding::Bincode) => {
            "bincode does not support `skip_serializing_if`, `flatten`, `tag` and `untagged`, so \
             use `Encoding::MessagePack`"
        }
        (Encoding::Bincode, _) => {
            "the group still writes this value in bincode, so upgrade Kontiki on all members"
        }
    };
    CodecError::new(format!("{reason}; {advice}"))
}
