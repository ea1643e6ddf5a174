//! The sessions of callers that are no members.
//!
//! Whoever names a session can read its responses, and use up its numbers. The id of a member's session
//! is an index, which is easy to guess. A secret session has an id with 63 random bits, and with the
//! highest bit set, which no index has. Such callers may name only these.
//!
//! ```text
//!   f5 "Kopen" │ clock ms u64 │ secret u64        Numbers are little-endian.
//! ```

use bytes::{Buf, Bytes};
use kontiki_core::Index;

use super::{Outcome, Sessions};

const OPEN: &[u8] = b"\xf5Kopen";
const SECRET_BIT: u64 = 1 << 63;
/// Part of the format, because replicas must agree on it.
const LIFETIME_MS: u64 = 3_600_000;

/// The entry that opens a secret session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SecretOpening {
    pub(crate) clock_ms: u64,
    pub(crate) secret: u64,
}

pub(crate) fn is_secret(session: u64) -> bool {
    session & SECRET_BIT != 0
}

impl SecretOpening {
    pub(crate) fn encode(self) -> Bytes {
        [OPEN, &self.clock_ms.to_le_bytes(), &self.secret.to_le_bytes()].concat().into()
    }

    pub(crate) fn decode(entry: &[u8]) -> Option<Self> {
        let mut rest = entry.strip_prefix(OPEN)?;
        let clock_ms = rest.try_get_u64_le().ok()?;
        let secret = rest.try_get_u64_le().ok()?;
        rest.is_empty().then_some(Self { clock_ms, secret })
    }
}

impl Sessions {
    /// The id depends on the index too, so that a copy of the entry cannot reset its session.
    pub(crate) fn open_secret(&mut self, index: Index, opening: SecretOpening) -> Outcome {
        let id = (opening.secret ^ index.0) | SECRET_BIT;
        self.advance(opening.clock_ms);
        self.open(id, LIFETIME_MS);
        Outcome::Opened(id)
    }
}
