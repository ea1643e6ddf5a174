//! The veto round for a poison command: the other replicas are asked before a command that has
//! panicked is [rejected](crate::app::group::rejections).
//!
//! **A replica that has executed the command vetoes its rejection**, because it may have
//! acknowledged results that depend on it. The veto ends when the log has decided on the command,
//! or when the replica has diverged. If two replicas each execute a command on which the other
//! panics, the earlier command wins. A replica that has not reached the command consents, and then
//! skips it.

use bytes::{Buf, Bytes};
use kontiki_core::Index;

use super::Replica;
use crate::app::group::comparison::Standing;

/// The most commands that a replica promises to skip, and so the most in one request.
#[doc(hidden)]
pub const PROMISES_MAX: usize = 16_384;

/// The first bytes of a reply. Earlier releases refuse the request with a reply that begins with 1.
const CONSENT: u8 = 2;
const VETO: u8 = 3;

/// The reply of a replica to the request to reject commands.
///
/// ```text
///   2                                      consent
///   3 │ executed u64 │ undecided u64       veto; little-endian, and zero for `None`
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum RejectReply {
    Consent,
    Veto {
        /// The first of the commands that the replica has executed.
        executed: Index,
        /// An earlier command that has panicked there.
        undecided: Option<Index>,
    },
}

impl RejectReply {
    pub fn encode(self) -> Bytes {
        let Self::Veto { executed, undecided } = self else {
            return Bytes::from_static(&[CONSENT]);
        };
        let undecided = undecided.unwrap_or_default();
        [&[VETO][..], &executed.0.to_le_bytes(), &undecided.0.to_le_bytes()].concat().into()
    }

    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        match bytes.try_get_u8().ok()? {
            CONSENT => Some(Self::Consent),
            VETO => Some(Self::Veto {
                executed: Index(bytes.try_get_u64_le().ok()?),
                undecided: Some(bytes.try_get_u64_le().ok()?).filter(|index| *index > 0).map(Index),
            }),
            _ => None,
        }
    }
}

#[doc(hidden)]
impl<A: ?Sized> Replica<A> {
    /// Replies to the request to reject these commands. Returns `None` if that needs a
    /// [promise](Self::promise_to_skip).
    pub fn reject_reply(&self, commands: &[Index]) -> Option<RejectReply> {
        if let Some(executed) = commands.iter().copied().find(|index| self.defends(*index)) {
            let undecided = self.first_undecided().filter(|index| *index < executed);
            return Some(RejectReply::Veto { executed, undecided });
        }
        let is_settled =
            |index: &Index| *index <= self.reached() || self.app.to_reject.contains(index);
        commands.iter().all(is_settled).then_some(RejectReply::Consent)
    }

    /// Makes the replica skip those of the commands that it has not reached, and replies. No
    /// earlier process of this node may have executed them.
    pub fn promise_to_skip(&mut self, commands: &[Index]) -> Option<RejectReply> {
        let reached = self.reached();
        self.app.to_reject.retain(|index| *index > reached);
        if self.reject_reply(commands).is_none() {
            let free = PROMISES_MAX.saturating_sub(self.app.to_reject.len());
            self.app.to_reject.extend(commands.iter().filter(|index| **index > reached).take(free));
        }
        self.reject_reply(commands)
    }

    /// Returns the first command that a reply forbids this replica to reject.
    ///
    /// Two replicas can each execute a command on which the other panics. The earlier execution then wins,
    /// because the other replica has answered nothing since its panic.
    pub fn vetoed_by(&self, reply: RejectReply) -> Option<Index> {
        let RejectReply::Veto { executed, undecided } = reply else { return None };
        undecided.is_none_or(|index| !self.defends(index)).then_some(executed)
    }

    /// Returns whether the group may replace the recent responses of this replica by others.
    pub fn is_in_doubt(&self) -> bool {
        self.first_undecided().is_some() || matches!(self.standing(), Standing::Diverged(_))
    }

    /// Returns the index at which the state was last replaced.
    pub fn replaced_at(&self) -> Index {
        self.comparison.base()
    }

    /// Returns whether this replica has executed a command that the log could still reject.
    fn defends(&self, index: Index) -> bool {
        index <= self.reached()
            && self.group.rejections.would_contradict(index)
            && !matches!(self.standing(), Standing::Diverged(_))
    }

    fn reached(&self) -> Index {
        self.applied.max(self.fetched)
    }
}
