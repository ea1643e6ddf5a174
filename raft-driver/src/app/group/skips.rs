//! Agrees on a poison command that an operator has a replica skip.
//!
//! A member that survives the command may have acknowledged it. So a skip decides nothing by itself:
//!
//! ```text
//!   the command │ … │ vote of 1 │ vote of 2 ┬ vote of 3 │ Reject      no member has executed it
//!                                           └ Report of 3             1 and 2 fetch the state of 3
//! ```
//! Invariants:
//! - A skipped command is [rejected](super::rejections) only when the log has the vote of every member.
//! - Until the decision, the replica neither serves nor saves its state. So a restart finds the same skip in
//!   the operator's file, and the same votes in the log.

use bytes::{Buf, Bytes};
use kontiki_core::{GroupId, Index};

/// A vote changes no replicated state, so it needs no format: earlier releases ignore such an entry.
const VOTE: &[u8] = b"\xf5kontiki-skip";

/// A command that this replica skips.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Skip {
    pub index: Index,
    /// The members whose votes are in the log.
    pub voters: Vec<u64>,
}

/// The entry in which a member says that it has skipped a command.
///
/// ```text
///   f5 "kontiki-skip" │ index u64 │ member u64        little-endian
/// ```
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct SkipVote {
    pub index: Index,
    pub member: u64,
}

/// The skips of one replica.
#[derive(Default)]
pub(crate) struct Skips {
    requested: Vec<Skip>,
    /// The last command that any member is known to have skipped.
    pub(crate) last: Index,
    /// The group that an operator must name, on a host.
    pub(crate) group: Option<GroupId>,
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

impl Skips {
    pub(crate) fn new(requested: Vec<Index>) -> Self {
        let requested = requested.into_iter().map(|index| Skip { index, voters: Vec::new() });
        Self { requested: requested.collect(), ..Self::default() }
    }

    #[inline]
    pub(crate) fn get(&self, index: Index) -> Option<&Skip> {
        self.requested.iter().find(|skip| skip.index == index)
    }

    pub(crate) fn on_vote(&mut self, SkipVote { index, member }: SkipVote) {
        self.last = self.last.max(index);
        let skip = self.requested.iter_mut().find(|skip| skip.index == index);
        if let Some(skip) = skip.filter(|skip| !skip.voters.contains(&member)) {
            skip.voters.push(member);
        }
    }
}
