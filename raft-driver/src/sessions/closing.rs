//! The two ways in which a session ends before it expires: its caller closes it, or a full table evicts it.
//!
//! ```text
//!   f5 "Kclose" │ session u64, little-endian        from `App` format 5 on
//! ```

use bytes::Bytes;

use super::Sessions;
use super::settings::SETTINGS_SESSION;

const CLOSE: &[u8] = b"\xf5Kclose";

/// The entry that closes a session. Its commands that are still on their way are not executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Closing {
    pub(crate) session: u64,
}

impl Closing {
    pub(crate) fn encode(self) -> Bytes {
        [CLOSE, &self.session.to_le_bytes()].concat().into()
    }

    pub(crate) fn decode(entry: &[u8]) -> Option<Self> {
        Some(Self { session: u64::from_le_bytes(entry.strip_prefix(CLOSE)?.try_into().ok()?) })
    }
}

impl Sessions {
    /// Removes a session, and returns the size of its responses.
    pub(crate) fn close(&mut self, Closing { session: id }: Closing) -> u64 {
        let Some(session) = self.sessions.get(&id).filter(|_| id != SETTINGS_SESSION) else {
            return 0;
        };
        let freed = session.responses.size_bytes();
        self.remove(id);
        freed
    }

    /// Removes the session that was not used for the longest time, and of those the one with the lowest id.
    /// One scan of the table serves many calls.
    pub(super) fn evict(&mut self) {
        while let Some((used_at_ms, id)) = self.eviction_order.pop() {
            // All replicas must agree, whenever they have scanned. A session that was opened or used after
            // the scan has no earlier time than the scan, and the order has only earlier ones.
            if self.sessions.get(&id).is_some_and(|session| session.used_at_ms == used_at_ms) {
                return self.remove(id);
            }
        }
        let all = self.sessions.iter().map(|(id, session)| (session.used_at_ms, *id));
        let mut order = Vec::from_iter(all);
        order.sort_unstable_by(|a, b| b.cmp(a));
        let Some((_, oldest)) = order.pop() else { return };
        order.retain(|(used_at_ms, _)| *used_at_ms < self.clock_ms);
        self.eviction_order = order;
        self.remove(oldest);
    }
}
