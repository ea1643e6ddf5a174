//! The RPCs of a veto round: a replica asks the other members whether it may reject commands that have panicked.
//!
//! The supervisor of each side decides. This module only limits the time that the sides wait.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kontiki_core::{Index, NodeId};
use kontiki_driver::protocol::{RejectReply, Supervisor};
use tokio::time::timeout;

use crate::app::service::Service;
use crate::engine::reads::Consistency;
use crate::peers::wire::ReplicaRpc;

/// The time that a member has to reply, unless the call timeout is short. Other responses wait meanwhile.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

impl Service {
    /// Asks the other members about these commands, and returns the replies that arrive in time.
    pub(super) async fn poll_members(&self, commands: Vec<Index>) -> Vec<(u64, RejectReply)> {
        let request = ReplicaRpc::MayReject(commands);
        let ask = async |peer: NodeId| {
            let reply = timeout(self.reply_timeout(), self.link.rpcs.ask_replica(peer, &request));
            Some((peer.get(), RejectReply::decode(&reply.await.ok()?.ok()?)?))
        };
        join_all(self.peers().into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Answers [`ReplicaRpc::MayReject`]. The replica first tries the commands itself, so that their
    /// execution does not rest on one member. It promises to skip them only if it lags.
    pub(super) async fn answer_poll(&self, commands: Vec<Index>) -> Bytes {
        let at_least = commands.last().copied().unwrap_or_default();
        let reaching = self.link.read(Consistency::Stale { at_least });
        drop(timeout(self.reply_timeout() / 2, reaching).await);
        let mut applied = self.link.applied.clone();
        let on_poll = |supervisor: &mut Supervisor| supervisor.on_poll(&commands);
        let replying = async {
            loop {
                applied.mark_unchanged();
                if let Some(reply) = self.supervision.change(on_poll) {
                    return Some(reply.encode());
                }
                applied.changed().await.ok()?;
            }
        };
        timeout(REPLY_TIMEOUT, replying).await.ok().flatten().unwrap_or_default()
    }

    fn reply_timeout(&self) -> Duration {
        REPLY_TIMEOUT.min(self.link.call_timeout / 8)
    }
}
