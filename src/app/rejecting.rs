//! A veto round for poison commands: a command that has panicked on this replica is rejected,
//! unless another member has executed it.
//!
//! The replica polls all members by RPC, and then proposes a `Reject` entry for each command
//! without a veto. A veto also protects all later commands of the poll. A member that does not
//! reply has no veto, because a healthy majority must not wait for it. But its earlier veto holds
//! for a while, because a member cannot reply while it computes its digest.
//!
//! A polled member first tries to execute the commands. If it lags, it promises to skip them
//! instead.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kontiki_core::Index;
use kontiki_driver::protocol::{Control, PROMISES_MAX, RejectReply};
use tokio::time::{Instant, timeout};

use super::service::Service;
use crate::engine::reads::Consistency;
use crate::peers::wire::ReplicaRpc;

/// The time that a member has to reply, unless the call timeout is short. Other responses wait meanwhile.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// The replies of the other members to the request to reject commands.
pub(super) struct Poll {
    /// The commands before the first one that a member has executed.
    rejectable: Vec<Index>,
    has_veto: bool,
    /// True if every member has replied.
    pub(super) is_complete: bool,
}

impl Service {
    /// Asks the other members about those of the commands that still wait for a decision.
    pub(super) async fn poll_members(&self, commands: &[Index]) -> Poll {
        let mut rejectable = self.still_undecided(commands);
        rejectable.truncate(PROMISES_MAX);
        let peers = if rejectable.is_empty() { Vec::new() } else { self.peers() };
        let request = ReplicaRpc::MayReject(rejectable.clone());
        let limit = self.reply_timeout();
        let ask = |peer| timeout(limit, self.link.rpcs.ask_replica(peer, &request));
        let answers = join_all(peers.iter().copied().map(ask)).await.into_iter();
        let replies =
            Vec::from_iter(answers.filter_map(|answer| RejectReply::decode(&answer.ok()?.ok()?)));
        let vetoed = self
            .look(|replica| replies.iter().filter_map(|reply| replica.vetoed_by(*reply)).min())
            .await;
        let is_complete = replies.len() == peers.len();
        if let Some(index) = vetoed {
            self.remember_veto(index);
        }
        let remembered = self.standing_veto().filter(|_| !is_complete);
        rejectable.retain(|index| vetoed.into_iter().chain(remembered).all(|first| *index < first));
        Poll { rejectable, has_veto: vetoed.is_some(), is_complete }
    }

    /// Keeps a veto until its member has had the time to report. It cannot reply while it takes its digest.
    fn remember_veto(&self, index: Index) {
        let first = self.standing_veto().map_or(index, |earlier| earlier.min(index));
        self.facts.send_modify(|facts| {
            facts.veto = Some((first, self.link.deadline() + 3 * facts.overview.digest_time));
        });
    }

    /// Returns the command whose remembered veto still holds.
    fn standing_veto(&self) -> Option<Index> {
        let facts = self.facts.borrow();
        let (index, until) = facts.veto?;
        (Instant::now() < until && facts.open_panics().contains(&index)).then_some(index)
    }

    /// Proposes the rejections that a poll allows. After a veto, it proposes a check, and the report of the
    /// other member decides. Errors are ignored, because the commands then remain undecided.
    pub(super) async fn conclude(&self, poll: Poll) {
        let deadline = self.link.deadline();
        let reject =
            |Index(index)| self.session.propose(Control::Reject { index }.encode(), deadline);
        join_all(self.still_undecided(&poll.rejectable).into_iter().map(reject)).await;
        if poll.has_veto {
            let _ = self.check(false).await;
        }
    }

    /// Returns those of the ascending indexes whose commands this replica may still reject.
    fn still_undecided(&self, commands: &[Index]) -> Vec<Index> {
        let facts = self.facts.borrow();
        facts
            .open_panics()
            .iter()
            .copied()
            .filter(|index| commands.binary_search(index).is_ok())
            .collect()
    }

    fn reply_timeout(&self) -> Duration {
        REPLY_TIMEOUT.min(self.link.call_timeout / 8)
    }

    /// Answers [`ReplicaRpc::MayReject`]. The replica first tries the commands itself, so that their
    /// execution does not rest on one member. It promises to skip them only if it lags.
    pub(super) async fn answer_poll(&self, commands: Vec<Index>) -> Bytes {
        let has_joined = self.facts.borrow().has_joined;
        // During the replay, a promise could skip a command that was executed before the restart.
        let limit = if has_joined { self.reply_timeout() / 2 } else { self.link.call_timeout };
        let at_least = commands.last().copied().unwrap_or_default();
        let reached = timeout(limit, self.link.read(Consistency::Stale { at_least })).await;
        if !has_joined && !matches!(reached, Ok(Ok(_))) {
            return Bytes::new();
        }
        if let Some(reply) = self.look(|replica| replica.reject_reply(&commands)).await {
            return reply.encode();
        }
        let promising =
            self.blocking(move |view| view.change(|replica| replica.promise_to_skip(&commands)));
        promising.await.ok().flatten().map(RejectReply::encode).unwrap_or_default()
    }
}
