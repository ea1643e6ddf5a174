//! Gives an election the time that its syncs take.
//!
//! **A node does not help to end an election while its own vote is being synced.** It neither campaigns
//! nor grants a pre-vote, and a late vote still counts. So a slow voter that the majority needs holds the
//! next election back, one that is not needed delays nothing, and a stall that has ended delays nothing.
//!
//! Without pre-votes, a node cannot ask the others, so it waits for two more of its own usual writes.
//! Voters of earlier releases keep neither rule, so a node also backs off after several elections.

use core::time::Duration;

use super::Node;
use crate::{Instant, Ticket};

/// The writes that another voter needs: the one in progress, and its vote.
const WRITES_PER_VOTE: u32 = 2;
/// The number of elections in a row that may fail without a back-off, as split votes do.
const PROMPT_ELECTIONS: u32 = 4;
/// The back-off begins with one election timeout, and doubles this many times.
const DOUBLINGS_MAX: u32 = 3;

/// The last vote of a node, until it knows a leader.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ballot {
    /// The write of the vote, until it is durable.
    write: Option<Ticket>,
    /// The time until which other voters may be syncing their votes.
    open_until: Instant,
    /// The number of votes since the last leader.
    count: u32,
}

impl Node {
    /// Notes that the current event casts a vote.
    pub(crate) fn open_ballot(&mut self) {
        self.ballot.write = Some(self.newest_ticket.next());
        self.ballot.count = self.ballot.count.saturating_add(1);
    }

    /// Notes that the term has a leader.
    pub(crate) fn close_ballot(&mut self) {
        self.ballot.0 = Ballot::default();
    }

    /// Begins the wait for the other voters, if this node's vote has become durable.
    pub(super) fn advance_ballot(&mut self) {
        if self.ballot.write.take_if(|write| *write <= self.durable_ticket).is_some() {
            let writes = if self.config.pre_vote { 0 } else { WRITES_PER_VOTE };
            self.ballot.open_until = self.now.0 + self.pace.usual(&self.config) * writes;
        }
    }

    /// Returns whether this node's vote is still being synced.
    pub(crate) fn is_ballot_open(&self) -> bool {
        self.ballot.write.is_some()
    }

    /// Returns a later time for a campaign that is due, if the last election needs more time.
    pub(crate) fn postponed_campaign(&mut self) -> Option<Instant> {
        if self.is_ballot_open() {
            return Some(self.next_election());
        }
        let timeout = self.config.election_timeout;
        let doublings = self.ballot.count.checked_sub(PROMPT_ELECTIONS + 1);
        let back_off =
            doublings.map_or(Duration::ZERO, |count| timeout * (1 << count.min(DOUBLINGS_MAX)));
        let until = self.ballot.open_until + back_off;
        let spread = until.since(self.now.0).min(timeout);
        (self.now.0 < until).then(|| until + self.random_up_to(spread))
    }
}
