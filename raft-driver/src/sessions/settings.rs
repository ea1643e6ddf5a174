//! The settings that a session table keeps for its group: the active version of a state machine of the
//! application, and the offset of the [time of day](super::time_of_day).
//!
//! Applications store the table in encodings that allow no new field. So these numbers are the count and the
//! lifetime of the session 0, which no caller can open, and which never expires.

use bytes::Bytes;

use super::{Key, Outcome, Responses, Session, Sessions};

pub(super) const SETTINGS_SESSION: u64 = 0;
/// The start of an entry that activates a version, which follows as u32, little-endian.
const ACTIVATE: &[u8] = b"\xf5Kactivate";
/// The lifetime that stands for no offset. An offset is stored with its sign inverted, and never reaches it.
const NO_OFFSET: u64 = u64::MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) version: u32,
    pub(super) offset_ms: Option<i64>,
}

impl Sessions {
    /// Returns the entry that activates a version, unless a later one is active.
    pub fn activation(version: u32) -> Bytes {
        [ACTIVATE, &version.to_le_bytes()].concat().into()
    }

    pub(super) fn settings(&self) -> Settings {
        let Some(session) = self.sessions.get(&SETTINGS_SESSION) else {
            return Settings { version: 1, offset_ms: None };
        };
        let offset = Some(session.lifetime_ms).filter(|stored| *stored != NO_OFFSET);
        let offset_ms = offset.map(|stored| stored.cast_signed() ^ i64::MIN);
        Settings { version: session.answered as u32, offset_ms }
    }

    /// Applies an entry if it is an activation.
    pub(super) fn activate(&mut self, entry: &[u8]) -> Option<Outcome> {
        let wanted = u32::from_le_bytes(entry.strip_prefix(ACTIVATE)?.try_into().ok()?);
        let version = wanted.max(self.settings().version);
        self.store(Settings { version, ..self.settings() });
        Some(Outcome::Active(version))
    }

    pub(super) fn set_offset(&mut self, offset_ms: Option<i64>) {
        self.store(Settings { offset_ms, ..self.settings() });
    }

    fn store(&mut self, settings: Settings) {
        if settings == self.settings() {
            return;
        }
        let offset = settings.offset_ms.map(|offset_ms| (offset_ms ^ i64::MIN).cast_unsigned());
        let session = Session {
            lifetime_ms: offset.unwrap_or(NO_OFFSET),
            used_at_ms: u64::MAX,
            answered: settings.version.into(),
            responses: Responses::default(),
        };
        self.sessions.insert(SETTINGS_SESSION, session);
        self.note(Key::Session(SETTINGS_SESSION));
    }
}
