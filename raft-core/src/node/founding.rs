//! The first election of a group, which *founds* (bootstraps) it.
//!
//! A node with an empty log cannot tell a new group from the loss of its disk. So:
//!
//! 1. **A node whose log no leader has written to campaigns only when all voters have granted its
//!    pre-vote**, even if PreVote is switched off. A founder with entries refuses by the check of the logs
//!    (Raft §5.4.1), and one that is down grants nothing. One surviving founder therefore prevents a second
//!    group. The vote itself needs only a majority.
//! 2. **The only founder listens for half an election timeout**, if it has an address. A group that it has
//!    founded earlier calls that address meanwhile, and the transport reports the call.

use super::Node;
use crate::Instant;

impl Node {
    /// Returns whether an election of this node would found the group: the log is empty, or has only a
    /// backup. A first configuration that already names the disks lets no empty one vote.
    pub(crate) fn would_found(&self) -> bool {
        self.needs_records
            && self.log.last().term <= self.knowledge.backup_term
            && !self.has_recorded_quorum(&self.membership)
    }

    /// Returns the time before which this node does not campaign, by rule 2.
    pub(crate) fn listens_until(&self) -> Option<Instant> {
        let own = self.membership.member(self.id())?;
        let until = self.started_at.0 + self.config.election_timeout / 2;
        (self.would_found() && !own.address.is_empty() && self.now.0 < until).then_some(until)
    }
}
