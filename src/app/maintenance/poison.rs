//! Proposes the decisions about poison commands: commands that have panicked in `apply`, and
//! commands that an operator skips.
//!
//! The group decides through the log, so that all replicas do the same. A panic is rejected unless
//! a member [vetoes](crate::app::rejecting) that, because it has executed the command. The node
//! that has the command's caller usually proposes that rejection, so this module is the fallback. A
//! skip needs the vote of every member.

use bytes::Bytes;
use kontiki_core::{Index, NodeId};
use kontiki_driver::protocol::{Control, Skip, SkipVote};
use tokio::time::{sleep, timeout};

use super::{REPORT_TIMEOUT, RETRY_AFTER};
use crate::app::service::{Facts, Service};

impl Service {
    /// Rejects commands that have panicked. The node of their callers usually does that first, so
    /// this is the fallback. If a member does not reply to the poll, this method proposes a check,
    /// and gives the member time to report on it.
    pub(super) async fn decide_panics(&self) {
        loop {
            let open =
                |facts: &Facts| Some(facts.open_panics().to_vec()).filter(|all| !all.is_empty());
            let commands = self.until(open).await;
            sleep(RETRY_AFTER).await;
            let mut poll = Box::pin(self.poll_members(&commands)).await;
            if !poll.is_complete {
                if self.check(false).await.is_err() {
                    continue;
                }
                self.wait_for_decisions(&commands).await;
                poll = Box::pin(self.poll_members(&commands)).await;
            }
            Box::pin(self.conclude(poll)).await;
            self.wait_for_decisions(&commands).await;
        }
    }

    /// Waits until these commands are decided, for as long as a report may take. The responses that wait
    /// meanwhile must not time out.
    async fn wait_for_decisions(&self, commands: &[Index]) {
        let decided = self.wait(|overview| {
            overview.undecided.first().is_none_or(|first| Some(first) > commands.last())
        });
        let _ = timeout(
            REPORT_TIMEOUT.min(self.link.call_timeout / 3) + 3 * self.digest_time(),
            decided,
        )
        .await;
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
            let _ = timeout(REPORT_TIMEOUT, changed).await;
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
