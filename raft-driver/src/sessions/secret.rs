//! The sessions of callers that are no members.
//!
//! Whoever names a session can read its responses, and use up its numbers. The id of a member's session
//! is an index, which is easy to guess. A secret session has an id with 63 random bits, and with the
//! highest bit set, which no index has. Such callers may name only these.
//!
//! ```text
//!   f5 "Kopen" │ clock ms u64 │ secret u64 │ lifetime ms u64, optional from `App` format 5 on
//!   Numbers are little-endian.
//! ```

use bytes::{Buf, Bytes};
use kontiki_core::Index;

use super::{Outcome, Sessions};

const OPEN: &[u8] = b"\xf5Kopen";
const SECRET_BIT: u64 = 1 << 63;
/// The longest lifetime, and that of an entry which names none. Replicas must agree on it.
const LIFETIME_MS: u64 = 3_600_000;

/// The entry that opens a secret session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SecretOpening {
    pub(crate) clock_ms: u64,
    pub(crate) secret: u64,
    pub(crate) lifetime_ms: Option<u64>,
}

pub(crate) fn is_secret(session: u64) -> bool {
    session & SECRET_BIT != 0
}

impl SecretOpening {
    pub(crate) fn new(clock_ms: u64, secret: u64, lifetime_ms: u64) -> Self {
        Self { clock_ms, secret, lifetime_ms: Some(lifetime_ms).filter(|ms| *ms < LIFETIME_MS) }
    }

    pub(crate) fn encode(self) -> Bytes {
        let numbers = [self.clock_ms, self.secret].into_iter().chain(self.lifetime_ms);
        OPEN.iter().copied().chain(numbers.flat_map(u64::to_le_bytes)).collect()
    }

    pub(crate) fn decode(entry: &[u8]) -> Option<Self> {
        let mut rest = entry.strip_prefix(OPEN)?;
        let clock_ms = rest.try_get_u64_le().ok()?;
        let secret = rest.try_get_u64_le().ok()?;
        let lifetime_ms = rest.try_get_u64_le().ok();
        rest.is_empty().then_some(Self { clock_ms, secret, lifetime_ms })
    }
}

impl Sessions {
    /// The id depends on the index too, so that a copy of the entry cannot reset its session.
    pub(crate) fn open_secret(&mut self, index: Index, opening: SecretOpening) -> Outcome {
        let id = (opening.secret ^ index.0) | SECRET_BIT;
        self.advance(opening.clock_ms);
        self.open(id, opening.lifetime_ms.unwrap_or(LIFETIME_MS));
        Outcome::Opened(id)
    }
}
