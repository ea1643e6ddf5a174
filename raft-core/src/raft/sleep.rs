//! Quiescence: an idle group *sleeps*, so that its nodes get no timers and send no heartbeats.
//!
//! The hosts of the nodes exchange heartbeats instead, once for all of their groups. A host
//! [vouches](Raft::vouch) for the peers on a live host: the node then counts them as heard.
//!
//! A node may sleep only if its writes are durable, its committed entries are applied, and no
//! request is pending. A follower also needs a live leader and a log that is wholly committed. A
//! node without a leader sleeps only while no quorum is live. `leader/quiet.rs` has the conditions
//! for a leader.
//!
//! **Safety does not depend on the host.** Sleep delays timers, and vouching makes a node refuse
//! votes; Raft tolerates both. Neither changes a term, a commit index or a read round. Neither
//! touches a lease, which expires during sleep, so that the next read takes a round of heartbeats.

use super::{Raft, Role};
use crate::election_timer::Input;
use crate::node::Node;
use crate::{Entries, Instant, NodeId};

/// Quiescence. The host in `kontiki-driver` calls these methods.
impl Raft {
    /// Returns whether the node may sleep: its timers have nothing to do until there is an event or
    /// `is_live` changes.
    #[doc(alias("quiescence", "hibernate"))]
    pub fn is_quiet(&self, is_live: impl Fn(NodeId) -> bool) -> bool {
        let node = &self.node;
        let is_live = |id| id == node.id() || is_live(id);
        node.is_settled()
            && match &self.role {
                Role::Leader(role) => role.is_quiet(node, is_live),
                Role::Follower(role) if role.leader.is_some() => {
                    role.leader.is_some_and(is_live) && !role.has_reads() && node.is_informed()
                }
                // No election can succeed.
                Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {
                    !node.membership.has_quorum(is_live)
                }
            }
    }

    /// Returns when a leader that sleeps should get a timer, to try a transfer by priority again.
    pub fn quiet_deadline(&self) -> Option<Instant> {
        let Role::Leader(role) = &self.role else { return None };
        role.quiet_deadline(&self.node)
    }

    /// Counts each peer as heard at the time that `heard` returns for it. Call this before timers,
    /// and before any event after sleep. Otherwise a leader steps down for lack of a quorum, and a
    /// follower campaigns.
    ///
    /// A follower that waits for entries, or for their commit, must hear from the leader itself. If
    /// the leader no longer tracks that follower, the follower campaigns, and the leader notices
    /// it.
    pub fn vouch(&mut self, heard: impl Fn(NodeId) -> Option<Instant>) {
        match &mut self.role {
            Role::Leader(role) => {
                for (peer, progress) in role.peers.iter_mut() {
                    progress.heard_at.0 = progress.heard_at.0.max(heard(peer).unwrap_or_default());
                }
            }
            Role::Follower(role) if self.node.is_informed() => {
                let Some(at) = role.leader.and_then(heard) else { return };
                role.heard_at.0 = role.heard_at.0.max(at);
                self.node.tell_timer(Input::Vouched(at));
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    /// Restarts the election timeout of a node without a leader. The voter with the highest
    /// priority campaigns at once, so that the group need not transfer its leadership afterwards.
    pub fn expect_election(&mut self, now: Instant) {
        if self.leader().is_some() || matches!(self.role, Role::Candidate(_)) {
            return;
        }
        let node = &mut self.node;
        node.now.0 = node.now.0.max(now);
        let priority = |id| node.membership.member(id).map(|member| member.priority);
        let is_preferred = node.config.pre_vote
            && node
                .membership
                .voters()
                .all(|id| id == node.id() || priority(id) < priority(node.id()));
        node.tell_timer(if is_preferred { Input::PreferredVoter } else { Input::Reset });
    }

    /// Configures the node as one of many in its process. It caches only a few of the entries that
    /// are applied and replicated. As a leader, its timeouts also allow for the traffic of other
    /// groups on its links.
    #[must_use]
    pub fn sharing_memory(mut self) -> Self {
        self.node.log.share_memory();
        self.node.shares_links = true;
        self
    }

    /// Gives a node that was just restored the last entries of its log, so that they need not be read
    /// again.
    #[must_use]
    pub fn with_recent_entries(mut self, entries: Entries) -> Self {
        self.node.log.cache_recent(entries);
        self
    }

    /// Returns the size of the entries in memory.
    pub fn cached_bytes(&self) -> usize {
        self.node.log.recent_bytes()
    }

    /// Removes the durable entries from memory, and frees unused buffers.
    pub fn free_memory(&mut self) {
        self.node.free_memory();
    }
}

impl Node {
    /// Returns whether the whole log is committed, and is not known to lack entries.
    fn is_informed(&self) -> bool {
        self.commit == self.log.last_index() && !self.lacks_entries()
    }
}
