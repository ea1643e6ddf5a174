//! The active version of a group that runs a state machine of its own.
//!
//! Applications store the table in encodings that allow no new field. So the version is the count of
//! the session 0, which no caller can open, and which never expires.

use bytes::Bytes;

use super::{Key, Outcome, Responses, Session, Sessions};

pub(super) const VERSION_SESSION: u64 = 0;
/// The start of an entry that activates a version, which follows as u32, little-endian.
const ACTIVATE: &[u8] = b"\xf5Kactivate";

impl Sessions {
    /// Returns the entry that activates a version, unless a later one is active.
    pub fn activation(version: u32) -> Bytes {
        [ACTIVATE, &version.to_le_bytes()].concat().into()
    }

    pub(super) fn version(&self) -> u32 {
        self.sessions.get(&VERSION_SESSION).map_or(1, |session| session.answered as u32)
    }

    /// Applies an entry if it is an activation.
    pub(super) fn activate(&mut self, entry: &[u8]) -> Option<Outcome> {
        let version = u32::from_le_bytes(entry.strip_prefix(ACTIVATE)?.try_into().ok()?);
        if version > self.version() {
            let session = Session {
                lifetime_ms: u64::MAX,
                used_at_ms: u64::MAX,
                answered: version.into(),
                responses: Responses::default(),
            };
            self.sessions.insert(VERSION_SESSION, session);
            self.note(Key::Session(VERSION_SESSION));
        }
        Some(Outcome::Active(self.version()))
    }
}
