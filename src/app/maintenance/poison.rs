//! Proposes the decisions about poison commands: those that have panicked, and those that an operator skips.

use bytes::Bytes;
use kontiki_core::{Index, NodeId};
use kontiki_driver::protocol::{Control, Skip, SkipVote, Standing};
use tokio::time::{sleep, timeout};

use super::PATIENCE;
use crate::app::service::{Facts, Service};

impl Service {
    /// Rejects commands that have panicked if their callers are gone. A node that has executed them
    /// first gets a check, and the time to report on it.
    pub(super) async fn decide_panics(&self) {
        let undecided = |facts: &Facts| {
            let is_sound = facts.overview.standing == Standing::Sound;
            Some(facts.overview.undecided.clone()).filter(|it| is_sound && !it.is_empty())
        };
        loop {
            let mut commands = self.until(undecided).await;
            let mut remain = async |pause| {
                sleep(pause).await;
                let now = undecided(&self.facts.borrow()).unwrap_or_default();
                commands.retain(|index| now.contains(index));
                !commands.is_empty()
            };
            if remain(PATIENCE / 4).await
                && self.check(false).await.is_ok()
                && remain(PATIENCE + 3 * self.digest_time()).await
            {
                for Index(index) in commands {
                    // Ignore the error: the command is still undecided then.
                    let _ = self.propose(&Control::Reject { index }, self.link.deadline()).await;
                }
            }
        }
    }

    /// Votes for each command that this replica has skipped, and rejects it once all members have voted.
    pub(super) async fn decide_skips(&self) {
        loop {
            let open = |facts: &Facts| Some(facts.open_skips.clone()).filter(|all| !all.is_empty());
            let skips = self.until(open).await;
            for entry in skips.iter().filter_map(|skip| self.next_entry(skip)) {
                // Ignore the error: the entry is still due then.
                let _ = Box::pin(self.session.propose(entry, self.link.deadline())).await;
            }
            // The removal of a member changes no fact of the replica.
            let changed = self.until(|facts| (facts.open_skips != skips).then_some(()));
            let _ = timeout(PATIENCE, changed).await;
        }
    }

    /// Returns the entry that a skip needs from this replica, or names a member for which it waits.
    fn next_entry(&self, skip: &Skip) -> Option<Bytes> {
        let index = skip.index;
        let is_awaited = |member: &NodeId| !skip.voters.contains(&member.get());
        if is_awaited(&self.id) {
            return Some(SkipVote { index, member: self.id.get() }.encode());
        }
        let Some(peer) = self.peers().into_iter().find(is_awaited) else {
            return Some(Control::Reject { index: index.0 }.encode());
        };
        let member = self.deployment.process_of(peer).display();
        tracing::warn!(%index, %member, "a skipped command waits for a member, which may have executed it");
        None
    }
}
