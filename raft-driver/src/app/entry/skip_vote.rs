//! The log entry with which a member votes to skip a *poison command*: one that crashes the
//! process, and that an operator has told this member to skip.
//!
//! The entry names the command's index and the member. The command is rejected only once the log
//! has the vote of every member (`supervisor/skips.rs`). A vote changes no replicated state, and earlier
//! releases ignore it, so it may be written in any format.

use bytes::{Buf, Bytes};
use kontiki_core::Index;

/// A vote changes no replicated state, so it is the same in every format.
const VOTE: &[u8] = b"\xf5kontiki-skip";

/// The entry in which a member says that it has skipped a command.
///
/// ```text
///   f5 "kontiki-skip" │ index u64 │ member u64        little-endian
/// ```
#[derive(Clone, Copy, Debug)]
pub struct SkipVote {
    pub index: Index,
    pub member: u64,
}

impl SkipVote {
    pub fn encode(self) -> Bytes {
        [VOTE, &self.index.0.to_le_bytes(), &self.member.to_le_bytes()].concat().into()
    }

    pub fn decode(entry: &[u8]) -> Option<Self> {
        let mut rest = entry.strip_prefix(VOTE)?;
        Some(Self {
            index: Index(rest.try_get_u64_le().ok()?),
            member: rest.try_get_u64_le().ok()?,
        })
    }
}
