//! Records each response of a replica: encodes it for its caller, adds it to the sums by which replicas are compared,
//! and hashes it for the copies of the state that repeat its command.

use super::Call;
use crate::app::App;
use crate::app::command::response::{Addressee, Responder};
use crate::codec::CodecError;
use crate::panics::without_panic;
use crate::values::digest::Rules;
use crate::values::fidelity::{Fidelity, Original};
use crate::values::lean::Hashes;
use crate::values::responses::ResponseSums;
use crate::values::stability::ResponseStability;

/// The records of a replica's responses.
#[derive(Default)]
pub(in crate::app) struct Responses {
    /// The responses since the last check. `None` if some of them are unknown.
    pub(in crate::app) sums: Option<ResponseSums>,
    pub(in crate::app) stability: ResponseStability,
    pub(in crate::app) responder: Responder,
    /// True once a parser has reordered a plain text. Any response may then change in a round trip.
    pub(in crate::app) are_plain_ones_changed: bool,
}

/// The hash of a response.
#[derive(Clone, Copy, Default, PartialEq)]
pub(in crate::app) struct ResponseHash {
    /// True if only the outline is hashed, because responses have unstable fields.
    pub(super) is_outline: bool,
    hash: u64,
}

impl ResponseHash {
    #[inline]
    pub(in crate::app) fn of(hashes: &Hashes, is_outline: bool) -> Self {
        Self { is_outline, hash: if is_outline { hashes.outline() } else { hashes.whole } }
    }
}

impl Responses {
    /// Encodes the response to a call, or to a timer, and records it for the comparison of replicas.
    #[inline]
    pub(super) fn add<A: App>(
        &mut self,
        response: &A::Response,
        index: u64,
        call: Option<&mut Call<'_>>,
    ) -> Result<ResponseHash, CodecError> {
        let Self { sums, stability, responder, are_plain_ones_changed } = self;
        let ((mut hashes, fidelity), size_bytes) = match call {
            Some(Call { addressee, responses: buffer, .. }) => {
                let is_lean = sums.as_ref().is_some_and(|sums| !sums.is_detailed(index));
                let may_check = addressee.may_check && is_lean && !*are_plain_ones_changed;
                let start = buffer.len();
                let to = Addressee { may_check, ..*addressee };
                (responder.encode::<A>(response, to, buffer)?, buffer.len() - start)
            }
            None => check_unsent::<A>(response)?,
        };
        *are_plain_ones_changed |= fidelity == Fidelity::Changed && !hashes.may_change;
        hashes.may_change |= *are_plain_ones_changed;
        if let Some(sums) = sums {
            sums.add(index, response, &hashes)?;
        }
        let rules = sums.as_ref().map_or(Rules::Fields, ResponseSums::rules);
        // Earlier rules count the sign of a zero, so its field needs a test.
        let may_lose_sign =
            hashes.has_negative_zero && fidelity == Fidelity::Exact && !rules.has_plain_numbers();
        let fidelity = if may_lose_sign { Fidelity::Changed } else { fidelity };
        let suspects = (hashes.suspects, size_bytes as u64);
        stability.on_response(response, suspects, fidelity, A::ENCODING, rules);
        Ok(ResponseHash::of(&hashes, !stability.fields.is_empty()))
    }
}

/// Returns the hashes, the fidelity and the size of a timer's response. No caller gets it, so it may lose data.
fn check_unsent<A: App>(value: &A::Response) -> Result<((Hashes, Fidelity), usize), CodecError> {
    let hashes = Hashes::of(value)?;
    let encoding = A::ENCODING;
    let checked = without_panic(|| {
        let bytes = encoding.encode(value)?;
        let decoded = encoding.decode(&bytes)?;
        let original = Original { value, encoding };
        Ok((original.check(&hashes, || Ok((&bytes).into()), &decoded, encoding)?, bytes.len()))
    });
    let (fidelity, size_bytes) = checked.unwrap_or((Fidelity::Refused, 0));
    Ok(((hashes, fidelity), size_bytes))
}
