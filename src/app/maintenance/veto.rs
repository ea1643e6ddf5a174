//! The engine's part in the decision on a panic: the polls of a veto round, and the confirmation of late commands.
//!
//! The supervisor of each side decides. This module only limits the time that the sides wait.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kontiki_core::{Index, NodeId};
use kontiki_driver::codec::{decode, encode};
use kontiki_driver::protocol::{EffectResult, REPLY_TIME, RejectReply, Supervisor};
use tokio::time::{sleep, timeout};

use crate::app::service::Service;
use crate::engine::reads::Consistency;
use crate::peers::wire::ReplicaRpc;

/// The pause between two looks for a confirmation among the committed entries.
const LOOK_AFTER: Duration = Duration::from_millis(10);

impl Service {
    /// Asks the other members about these commands, and returns the replies that arrive in time.
    pub(super) async fn poll_members(&self, commands: Vec<Index>) -> Vec<(u64, RejectReply)> {
        let request = ReplicaRpc::MayReject(commands);
        let ask = async |peer: NodeId| {
            let reply = timeout(self.reply_timeout(), self.link.rpcs.ask_replica(peer, &request));
            Some((peer.get(), decode::<Option<RejectReply>>(&reply.await.ok()?.ok()?).ok()??))
        };
        join_all(self.peers().into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Answers [`ReplicaRpc::MayReject`]. A replica that lags gets half of the time to try the commands itself.
    pub(super) async fn answer_poll(&self, commands: Vec<Index>) -> Bytes {
        let at_least = commands.last().copied().unwrap_or_default();
        let on_poll = |supervisor: &mut Supervisor| supervisor.on_poll(&commands);
        let mut reply = self.supervision.change(on_poll);
        if !reply.is_some_and(|reply| reply.is_final(at_least)) {
            let reaching = self.link.read(Consistency::Stale { at_least });
            drop(timeout(self.reply_timeout() / 2, reaching).await);
            reply = self.supervision.change(on_poll);
        }
        encode(&reply).expect("it is plain data")
    }

    /// Proposes the confirmation of a command. It counts once it is committed, so a backlog does not delay it.
    pub(super) async fn confirm(&self, command: Index, entry: Bytes) -> EffectResult {
        let looking = async {
            while !self.supervision.look(|supervisor| supervisor.is_confirmed(command)) {
                sleep(LOOK_AFTER).await;
                let after = self.supervision.look(Supervisor::reached);
                let chunks = self.link.committed_after(after).await;
                let entries = chunks.iter().flat_map(|chunk| chunk.iter());
                self.supervision.change(|supervisor| supervisor.on_committed(entries));
            }
        };
        let outcome = tokio::select! {
            biased;
            proposed = self.session.propose(entry, self.link.deadline()) => {
                proposed.map_or(EffectResult::Failed, |_| EffectResult::Done)
            }
            () = looking => EffectResult::Done,
        };
        self.facts.send_modify(|_| {}); // Wakes the callers, without waiting for the lock of the state.
        outcome
    }

    /// Returns the time that a member has to reply. Other responses wait meanwhile.
    fn reply_timeout(&self) -> Duration {
        REPLY_TIME.min(self.link.call_timeout / 8)
    }
}
