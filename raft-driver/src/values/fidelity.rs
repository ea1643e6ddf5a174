//! Round-trip check: decoding must return all data of the value that was encoded.
//!
//! Serde does not promise that: `untagged` takes the first variant that fits, a skipped field gets
//! its default, and bincode takes the next field for one that was skipped. So every command,
//! response and state is decoded once, and compared with the original in serde's data model.
//!
//! A value that differs passes only if it has lost nothing. It must keep its *outline*: all types, variants,
//! lengths, integers and booleans of each field, in any order, and whether a text or a float is empty. And its
//! texts, bytes and floats must [keep their data](Encoding::keeps_data).

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::digest::{Digester, Identity, Rules, Summary};
use super::lean::Hashes;
use super::subject::Subject;
use crate::codec::packer::Packer;
use crate::codec::{CodecError, Encoding};

/// The initial capacity of the buffer for a row. The tables keep only a copy.
const USUAL_ROW_BYTES: usize = 512;
/// The most fields that an error names.
const PATHS_MAX: usize = 3;

/// The result of a round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fidelity {
    Exact,
    /// A parser has normalised a part, or a part is written in another order.
    Changed,
    /// A response has lost data, and its caller gets an error instead.
    Refused,
}

/// A value that is being encoded.
pub(crate) struct Original<'a, T> {
    pub(crate) value: &'a T,
    pub(crate) encoding: Encoding,
}

impl<T: Serialize + DeserializeOwned> Original<'_, T> {
    /// Fails unless the command or the response that was `decoded` from these bytes has all data of the original, which
    /// has these hashes. `own` is the encoding that the app has chosen.
    #[inline]
    pub(crate) fn check<'a>(
        &self,
        hashes: &Hashes,
        bytes: impl FnOnce() -> Result<Cow<'a, [u8]>, CodecError>,
        decoded: &T,
        own: Encoding,
    ) -> Result<Fidelity, CodecError> {
        if Hashes::of(decoded)?.exact() == hashes.exact() {
            return Ok(Fidelity::Exact);
        }
        check_changed((self.value, self.encoding), &bytes()?, decoded, own)
    }

    /// Works like [`check`](Self::check) for a state or a row, in which the order of a list counts. The original has
    /// this summary by the rules of the digester.
    #[inline(always)]
    fn check_stored(
        &self,
        digester: &Digester,
        summary: Summary,
        bytes: &[u8],
        decoded: &T,
    ) -> Result<Fidelity, CodecError> {
        if digester.summarize(decoded)?.identity == summary.identity {
            return Ok(Fidelity::Exact);
        }
        check_changed((self.value, self.encoding), bytes, decoded, self.encoding)
    }

    /// Adds advice to the reason why the round trip fails.
    pub(crate) fn refusal(&self, reason: impl std::fmt::Display, own: Encoding) -> CodecError {
        refusal(self.encoding, own, &reason)
    }
}

/// Fails unless the value that was `decoded` from these bytes has all data of the original, although it differs.
#[cold]
fn check_changed(
    (original, encoding): (&dyn Subject, Encoding),
    bytes: &[u8],
    decoded: &dyn Subject,
    own: Encoding,
) -> Result<Fidelity, CodecError> {
    let packed = Encoding::MessagePack;
    let has_kept_data = || match encoding {
        Encoding::MessagePack => has_kept_data(packed, bytes, decoded),
        // Only MessagePack shows the texts and the floats.
        Encoding::Bincode => {
            original.encode(packed).is_ok_and(|bytes| has_kept_data(packed, &bytes, decoded))
        }
    };
    let checked = Outlined::of(original)?.check(&Outlined::of(decoded)?, has_kept_data);
    checked.map(|()| Fidelity::Changed).map_err(|reason| refusal(encoding, own, &reason))
}

/// The hashes by which the reader of a response checks it, without the original.
#[derive(Clone, Copy)]
pub(crate) struct Seal {
    exact: u64,
    outline: u64,
}

impl Seal {
    #[inline]
    pub(crate) fn of(hashes: &Hashes) -> Self {
        Self { exact: hashes.exact(), outline: hashes.outline() }
    }

    #[inline]
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.exact) << 64 | u128::from(self.outline)).to_le_bytes()
    }

    #[inline]
    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        let both = u128::from_le_bytes(bytes);
        Self { exact: (both >> 64) as u64, outline: both as u64 }
    }

    /// Returns the decoded response if it has all data of the original. `named` returns its bytes in MessagePack.
    #[inline]
    pub(crate) fn check<T: Serialize + DeserializeOwned>(
        self,
        decoded: Result<T, CodecError>,
        named: impl FnOnce() -> Result<Vec<u8>, CodecError>,
    ) -> Result<T, CodecError> {
        let packed = Encoding::MessagePack;
        let decoded = decoded.map_err(|error| refusal(packed, packed, &error))?;
        let hashes = Hashes::of(&decoded)?;
        if hashes.exact() == self.exact
            || hashes.outline() == self.outline && has_kept_data(packed, &named()?, &decoded)
        {
            return Ok(decoded);
        }
        Err(refusal(packed, packed, &"it would come back changed"))
    }
}

/// The fields of a value, with their paths and its outline.
pub(crate) struct Outlined {
    pub(crate) digester: Digester,
    pub(crate) identity: Identity,
}

impl Outlined {
    fn of(value: &dyn Subject) -> Result<Self, CodecError> {
        let mut digester = Digester::new(Rules::Fields).outlining();
        let identity = value.add_to(&mut digester)?.identity;
        Ok(Self { digester, identity })
    }

    /// Fails with the place of the change if the decoded value has lost data. `has_kept_data` calls [`has_kept_data`].
    pub(crate) fn check(
        &self,
        decoded: &Self,
        has_kept_data: impl FnOnce() -> bool,
    ) -> Result<(), String> {
        let has_outline = self.identity.types == decoded.identity.types
            && self.digester.outline() == decoded.digester.outline();
        if has_outline && has_kept_data() {
            Ok(())
        } else {
            Err(changed(&self.digester, &decoded.digester))
        }
    }
}

/// Returns whether the value that was `decoded` from these bytes has kept their texts, bytes and floats.
pub(crate) fn has_kept_data(encoding: Encoding, bytes: &[u8], decoded: &dyn Subject) -> bool {
    decoded.encode(encoding).is_ok_and(|again| encoding.keeps_data(bytes, &again))
}

/// Fails unless `bytes` decode to all data of a value. Returns the places and paths of the fields that change.
pub(crate) fn changed_places<T: Serialize + DeserializeOwned>(
    value: &T,
    bytes: &[u8],
    encoding: Encoding,
) -> Result<BTreeMap<u64, String>, CodecError> {
    let digester = &Digester::without_paths(Rules::Fields);
    let summary = digester.summarize(value)?;
    let decoded = encoding.decode(bytes)?;
    if (Original { value, encoding }).check_stored(digester, summary, bytes, &decoded)?
        == Fidelity::Exact
    {
        return Ok(BTreeMap::new());
    }
    Ok(Outlined::of(value)?.digester.changed_places(&Outlined::of(&decoded)?.digester))
}

/// Encodes a value in MessagePack after `gap` zeros, and adds it to a digester. Fails if it would lose data.
pub(crate) fn check_row<T: Serialize + DeserializeOwned>(
    value: &T,
    gap: usize,
    digester: &mut Digester,
) -> Result<(Vec<u8>, Fidelity), CodecError> {
    let encoding = Encoding::MessagePack;
    let mut row = Vec::with_capacity(USUAL_ROW_BYTES);
    row.resize(gap, 0);
    let summary = digester.add_and_pack(0, value, Some(Packer::new(&mut row)))?;
    let decoded = encoding.decode(&row[gap..])?;
    let fidelity =
        Original { value, encoding }.check_stored(digester, summary, &row[gap..], &decoded)?;
    Ok((row, fidelity))
}

/// Describes where a decoded value differs from the original.
pub(crate) fn changed(original: &Digester, decoded: &Digester) -> String {
    let only_in = |one: &Digester, other: &Digester| {
        let id = one.digest.used().find(|id| other.digest.lacks(*id))?;
        Some(vec![one.path(id).to_owned()])
    };
    let mut paths = only_in(original, decoded)
        .or_else(|| only_in(decoded, original))
        .unwrap_or_else(|| original.changed_places(decoded).into_values().collect());
    paths.retain(|path| !path.is_empty());
    paths.sort();
    paths.dedup();
    paths.truncate(PATHS_MAX);
    if paths.is_empty() {
        return "it would come back changed".into();
    }
    format!("it would come back changed in `{}`", paths.join("`, `"))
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
            "check that `Deserialize` reads all that `Serialize` writes and leaves it as it is, that the variants of an `untagged` \
             enum do not overlap, that a skipped value equals the default of its field, and that no \
             flattened key repeats a field"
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
