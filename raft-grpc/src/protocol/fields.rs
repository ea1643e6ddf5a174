//! Input validation for the numbers in a received message. An invalid one is a [`DecodeError`] that
//! names its field.
//!
//! Terms, indexes and lengths are at most 2^56. So a node that continues from a peer's number
//! neither overflows nor writes a number that its log cannot read back. A range of requests must
//! not be empty, and must not overflow.

use kontiki_core::{Index, LogPosition, MembershipDecodeError, RequestId, Requests, Term};

/// An invalid message from a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not a protobuf message of this protocol.
    #[error("not a protobuf message of this protocol: {0}")]
    Malformed(String),
    /// A required field is missing, or has a value from a newer protocol version.
    #[error("{0} is missing, or from a newer protocol version")]
    Missing(&'static str),
    /// A field has an invalid value.
    #[error("{field} is {value}: {rule}")]
    Invalid {
        /// The name of the field in `raft.proto`.
        field: &'static str,
        /// Its value.
        value: u64,
        /// The violated rule.
        rule: &'static str,
    },
    /// An entry has an invalid membership.
    #[error(transparent)]
    Membership(#[from] MembershipDecodeError),
}

impl From<DecodeError> for tonic::Status {
    fn from(error: DecodeError) -> Self {
        Self::invalid_argument(error.to_string())
    }
}

/// The largest accepted term, index and length. At a million entries per second, a log reaches it
/// after two thousand years. Logs store numbers up to 128 times as large, so a node that continues
/// from this one neither overflows nor writes a number that it cannot read back.
const NUMBER_MAX: u64 = 1 << 56;

pub(crate) fn number(field: &'static str, value: u64) -> Result<u64, DecodeError> {
    match value {
        0..=NUMBER_MAX => Ok(value),
        _ => Err(invalid(field, value, "above the limit of 2^56")),
    }
}

pub(crate) fn term(field: &'static str, value: u64) -> Result<Term, DecodeError> {
    number(field, value).map(Term)
}

pub(crate) fn index(field: &'static str, value: u64) -> Result<Index, DecodeError> {
    number(field, value).map(Index)
}

pub(crate) fn position(
    field: &'static str,
    term_value: u64,
    index_value: u64,
) -> Result<LogPosition, DecodeError> {
    Ok(LogPosition { term: term(field, term_value)?, index: index(field, index_value)? })
}

pub(crate) fn requests(
    field: &'static str,
    first: u64,
    count: u64,
) -> Result<Requests, DecodeError> {
    if count == 0 {
        return Err(invalid(field, first, "there must be at least one request"));
    }
    if first.checked_add(count).is_none() {
        return Err(invalid(field, first, "the request numbers overflow"));
    }
    Ok(Requests { first: RequestId(first), count })
}

pub(crate) fn invalid(field: &'static str, value: u64, rule: &'static str) -> DecodeError {
    DecodeError::Invalid { field, value, rule }
}
