//! Election back-off for slow disks: delays the next election while the votes of the last one are
//! being synced. A *ballot* here is this node's last vote, not a Paxos round.
//!
//! **A node does not help to start another election while its own vote is being synced.** It
//! neither campaigns nor grants a pre-vote, and a late vote still counts. A slow voter thus delays
//! the next election only if the majority needs it, and only until its write completes.
//!
//! Without PreVote, a node cannot ask the other voters, so it waits for the time of two more of its
//! own writes. A node also backs off exponentially after several failed elections.

use core::time::Duration;

use crate::{Config, Instant, Ticket};

/// The writes that another voter needs: the one in progress, and its vote.
const WRITES_PER_VOTE: u32 = 2;
/// The number of elections in a row that may fail without a back-off, as split votes do.
const PROMPT_ELECTIONS: u32 = 4;
/// The back-off begins with one election timeout, and doubles this many times.
const DOUBLINGS_MAX: u32 = 3;

/// The last vote of a node, until it knows a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Ballot {
    /// The write of the vote, until it is durable.
    write: Option<Ticket>,
    /// The time until which other voters may be syncing their votes.
    open_until: Instant,
    /// The number of votes since the last leader.
    count: u32,
}

impl Ballot {
    pub(super) fn on_vote(&mut self, write: Ticket) {
        self.write = Some(write);
        self.count = self.count.saturating_add(1);
    }

    /// Begins the wait for the other voters, if this node's vote has become durable.
    pub(super) fn on_persisted(
        &mut self,
        durable: Ticket,
        usual_write: Duration,
        now: Instant,
        config: &Config,
    ) {
        if self.write.take_if(|write| *write <= durable).is_some() {
            let writes = if config.pre_vote { 0 } else { WRITES_PER_VOTE };
            self.open_until = now + usual_write * writes;
        }
    }

    pub(super) fn is_syncing(&self) -> bool {
        self.write.is_some()
    }

    /// Returns the time until which the last election may still succeed. The node does not campaign
    /// before it.
    pub(super) fn ends_at(&self, config: &Config) -> Instant {
        let doublings = self.count.checked_sub(PROMPT_ELECTIONS + 1);
        let timeouts = doublings.map_or(0, |count| 1 << count.min(DOUBLINGS_MAX));
        self.open_until + config.election_timeout * timeouts
    }
}
