//! The evidence with which a replica refuses its state, and the vote that an overruled replica derives from it.
//!
//! An overruled replica reports on no check after the command that it has missed. If it has also lost its digest
//! of the check before that command, by a snapshot or a restart, a dispute at that check lacks its vote for ever:
//!
//! ```text
//!   check A │ a command │ check B │ report of 1 on B │ report of 3 on A
//!
//!   1 has executed the command, and differs from 3 at A.   2 and 3 are overruled, and 2 has no digest of A.
//! ```
//! **A voter without a digest of a disputed check seconds the report of a member that has the same state now.**
//! The comparison then ends that dispute as any other.
//! As in the comparison itself, a difference that a later command has
//! overwritten is not seen.

use bytes::Bytes;
use kontiki_values::digest::Digest;
use serde::{Deserialize, Serialize};

use super::Supervisor;
use super::duties::Surroundings;
use super::standing::{Cause, Standing};

/// The facts that a diverged or disputed replica adds to the refusal of its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Hash))]
pub struct Evidence {
    /// `None` while the replica is only disputed.
    pub(super) cause: Option<Cause>,
    /// The newest check at which it has a digest of its state, and that digest.
    newest: Option<(u64, Digest)>,
    dispute: Option<Dispute>,
}

/// A check at which further votes could end the dispute of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Hash))]
pub(super) struct Dispute {
    pub(super) check: u64,
    /// Each voter, with the digest of the state in its report.
    pub(super) votes: Vec<(u64, Option<Digest>)>,
}

impl Supervisor {
    /// Returns the evidence for a member that asks for the state. A sound replica has none.
    pub fn evidence(&self) -> Option<Evidence> {
        (*self.standing() != Standing::Sound).then(|| Evidence {
            cause: self.cause(),
            newest: self.comparison.newest_digest().map(|(check, state)| (check.0, state.clone())),
            dispute: self.comparison.dispute(),
        })
    }

    /// Returns the entry by which this replica seconds the report of another member.
    pub(super) fn second(
        &self,
        refusals: &[(u64, Evidence)],
        around: &Surroundings,
    ) -> Option<Bytes> {
        if !self.comparison.is_overruled() || self.unreported().is_some() {
            return None;
        }
        let node = self.comparison.node()?;
        let (newest, own) = self.comparison.newest_digest()?;
        let has_same_state = |member: u64| {
            let evidence = refusals.iter().find(|(other, _)| *other == member);
            let theirs = evidence.and_then(|(_, evidence)| evidence.newest.as_ref());
            theirs.is_some_and(|(check, state)| *check == newest.0 && !own.differs_from(state))
        };
        let disputes = refusals.iter().filter_map(|(_, evidence)| evidence.dispute.as_ref());
        let mut open = disputes.filter(|dispute| dispute.votes.contains(&(node, None)));
        let (check, state) = open.find_map(|Dispute { check, votes }| {
            let mut peers = votes.iter().filter(|(voter, _)| has_same_state(*voter));
            Some((*check, peers.find_map(|(_, state)| state.clone())?))
        })?;
        Some(self.report_on(check, state, around.version, around.entry_bytes_max)?.encode())
    }
}
