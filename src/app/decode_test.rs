//! A compatibility check for rolling upgrades: before a command is proposed, the other members try
//! to decode it (a *decode test*).
//!
//! A member that cannot decode a committed command must stop, so a new variant that is used too
//! early could stop a majority. The test is an RPC to every member. It runs only if the command has a *fact*
//! that the members have not accepted since the last start of any of them: a variant, or a field that is skipped,
//! that is empty, or that has data.
//!
//! A member that does not reply in time does not delay the command, and stops later if it cannot
//! decode it. A long command is tested with a short sample, and in full only if a member refuses
//! the sample.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kontiki_driver::protocol::{Prepared, is_tagged};
use parking_lot::RwLock;
use rustc_hash::FxHashSet;
use tokio::time::timeout;

use super::service::Service;
use crate::error::NotExecuted;
use crate::peers::wire::ReplicaRpc;

/// The time that a member has to reply, unless the call timeout is short.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// The most facts that are remembered. Then the cache begins anew.
const FACTS_MAX: usize = 64 << 10;
/// The most facts with a [tag](is_tagged). Beyond it, the tags are data, and no longer cause tests.
const TAGGED_MAX: usize = 4096;

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

thread_local! {
    /// The cache, the starts and a hash of the facts of the last command that this thread has found accepted. Taking
    /// the lock for each command would move a cache line between the cores.
    static LAST_ACCEPTED: Cell<[u64; 3]> = const { Cell::new([0; 3]) };
}

/// A cache of the facts that all members have accepted.
pub(super) struct DecodeTests {
    /// Tells this cache from the others in the process.
    id: u64,
    accepted: RwLock<Accepted>,
    /// Held during a decode test, so that concurrent commands of one kind cause only one.
    running: tokio::sync::Mutex<()>,
}

/// The facts that were accepted after the last start of a member.
#[derive(Default)]
struct Accepted {
    starts: u64,
    facts: FxHashSet<u64>,
    tagged_count: usize,
}

impl Default for DecodeTests {
    fn default() -> Self {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        Self { id, accepted: RwLock::default(), running: tokio::sync::Mutex::default() }
    }
}

impl DecodeTests {
    pub(super) fn is_accepted(&self, command: &Prepared, starts: u64) -> bool {
        let asked = [
            self.id,
            starts,
            command.facts().iter().fold(0, |hash: u64, id| hash.rotate_left(7) ^ id),
        ];
        let is_accepted = LAST_ACCEPTED.get() == asked || self.has_facts(command, starts);
        if is_accepted {
            LAST_ACCEPTED.set(asked);
        }
        is_accepted
    }

    fn has_facts(&self, command: &Prepared, starts: u64) -> bool {
        let accepted = self.accepted.read();
        let is_known = |fact: &u64| {
            accepted.facts.contains(fact) || is_tagged(*fact) && accepted.tagged_count >= TAGGED_MAX
        };
        accepted.starts >= starts && command.facts().iter().all(is_known)
    }

    fn accept(&self, command: &Prepared, starts: u64) {
        let accepted = &mut *self.accepted.write();
        if accepted.starts < starts || accepted.facts.len() >= FACTS_MAX {
            *accepted = Accepted { starts: starts.max(accepted.starts), ..Accepted::default() };
        }
        for fact in command.facts() {
            accepted.tagged_count += usize::from(accepted.facts.insert(*fact) && is_tagged(*fact));
        }
    }
}

impl Service {
    /// Fails if a member cannot read the command.
    pub(super) async fn test_decoding(
        &self,
        command: &Prepared,
        starts: u64,
    ) -> Result<(), NotExecuted> {
        let reply_timeout = REPLY_TIMEOUT.min(self.link.call_timeout / 8);
        let running = timeout(reply_timeout, self.decode_tests.running.lock()).await;
        if self.decode_tests.is_accepted(command, starts) {
            return Ok(());
        }
        let is_sample_accepted = match self.app.sample(command) {
            Some(sample) => self.send_decode_test(&sample, reply_timeout).await.is_ok(),
            None => false,
        };
        if !is_sample_accepted {
            self.send_decode_test(command, reply_timeout).await?;
        }
        self.decode_tests.accept(command, starts);
        drop(running);
        Ok(())
    }

    async fn send_decode_test(
        &self,
        command: &Prepared,
        reply_timeout: Duration,
    ) -> Result<(), NotExecuted> {
        let request = ReplicaRpc::DecodeTest(command.labelled());
        let ask = |node| {
            timeout(reply_timeout, self.link.rpcs.ask_replica(node, &request))
                .map(move |reply| (node, reply))
        };
        let mut replies: FuturesUnordered<_> = self.peers().into_iter().map(ask).collect();
        while let Some((node, reply)) = replies.next().await {
            if let Ok(Ok(reason)) = reply
                && !reason.is_empty()
            {
                return Err(self.deployment.unreadable(node, String::from_utf8_lossy(&reason)));
            }
        }
        Ok(())
    }

    /// Answers the decode test of another member.
    pub(super) fn answer_decode_test(&self, command: &Bytes) -> Bytes {
        let error = self.app.check_command(command).err();
        error.map(|error| error.to_string().into()).unwrap_or_default()
    }
}
