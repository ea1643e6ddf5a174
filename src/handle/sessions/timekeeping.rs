//! Clock synchronization: the two tasks that keep the [replicated clock](kontiki_driver::clock) of
//! a node, or of a host's root.
//!
//! One task proposes *ticks*, which store the time in the log. The other fetches a *reading* of the
//! clock by RPC, from the leader or from all peers. On the leader, it reads the wall clocks of the voters.
//!
//! Both return at once for the other groups of a host, which follow the root and could not sleep
//! (quiesce) otherwise.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kontiki_core::{NodeId, Term};
use kontiki_driver::clock::{Range, Reading};
use kontiki_driver::sessions::queue::TICK;
use kontiki_driver::sessions::{Frame, Request};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Route, Session};
use crate::peers::AskError;
use crate::status::Leadership;

/// The interval at which a follower renews its reading, which drifts with its own clock.
const READING_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses after an RPC without a result. Each is twice as long as the last.
const RETRY_MIN: Duration = Duration::from_millis(2);
const RETRY_MAX: Duration = Duration::from_millis(100);

/// The clocks in the reply of a peer.
struct PeerTime {
    reading: Option<Reading>,
    wall_clock: Range,
    agreed: Option<Range>,
}

impl Session {
    /// Proposes the ticks that store the time in the log: after the start, in each term that this node
    /// leads, and while its group is idle.
    pub(crate) async fn keep_time(&self) {
        let link = &self.link;
        let mut ticked_in = None;
        while link.terms().clock_ms.is_none() {
            let token = link.fencing_token();
            let is_due = self.sender.is_tick_due(token.is_some());
            if is_due || token > ticked_in {
                let tick = Frame { clock_ms: 0, request: Request::Tick }; // The leader sets the time.
                if self.propose(tick.encode(), link.deadline()).await.is_ok() {
                    ticked_in = token;
                }
            }
            let is_elected = |now: Leadership| {
                now.is_leader() && token.is_none_or(|token| token.0 != now.term.0)
            };
            self.pause(TICK / 10, is_elected).await;
        }
    }

    /// Asks the leader for the time. Asks all peers if this node leads, or while proposals wait for the time.
    pub(crate) async fn learn_time(&self) {
        let link = &self.link;
        let mut retry = RETRY_MIN;
        while link.terms().clock_ms.is_none() {
            let seen = link.leadership().current();
            let round = async {
                let is_done = match seen.leader {
                    Some(leader) if !seen.is_leader() => self.ask_leader(leader, seen.term).await,
                    _ => {
                        let is_needed =
                            seen.is_leader() || link.time.needs_reading(link.clock.now());
                        let has_majority = is_needed && self.ask_peers().await;
                        if seen.is_leader() {
                            link.time.on_peers_asked(link.clock.now(), seen.term);
                        }
                        seen.is_leader() && has_majority
                    }
                };
                tokio::time::sleep(if is_done { READING_INTERVAL } else { retry }).await;
            };
            retry = tokio::select! {
                biased;
                () = self.pause(Duration::MAX, |now| now != seen) => RETRY_MIN,
                () = round => RETRY_MAX.min(2 * retry),
            };
        }
    }

    /// Returns false if the RPC should be retried soon.
    async fn ask_leader(&self, leader: NodeId, term: Term) -> bool {
        match self.ask(leader).await {
            Ok(PeerTime { reading, agreed: Some(agreed), .. }) => {
                self.link.time.on_agreed(self.link.clock.now(), agreed);
                reading.is_some_and(|reading| reading.is_of(term))
            }
            Ok(_) => false,
            // The leader does not answer yet, or the transport carries no RPCs.
            Err(AskError::NotAnswering(_) | AskError::Unsupported(_)) => {
                let has_ticked = !self.sender.is_tick_due(false);
                if has_ticked {
                    self.link.time.rely_on_log();
                }
                has_ticked
            }
            Err(_) => false,
        }
    }

    /// Ends soon after a majority has replied, because the others may be down. Returns whether a majority of the voters
    /// has told its wall clock.
    async fn ask_peers(&self) -> bool {
        let link = &self.link;
        let own = link.status.lock().id;
        let group = link.members.borrow().membership.clone();
        let own_clock = || Range::of_own(link.clock.now(), link.platform.unix_time());
        let peers = group.members().iter().map(|member| member.id).filter(|id| *id != own);
        let mut replies: FuturesUnordered<_> =
            peers.map(async |peer| (peer, self.ask(peer).await)).collect();
        let voters = Vec::from_iter(group.voters());
        let mut clocks = Vec::from_iter(voters.contains(&own).then(own_clock));
        let mut missing = voters.len() / 2;
        let mut deadline = Instant::now() + link.election_timeout;
        loop {
            if missing == 0 {
                deadline = deadline.min(Instant::now() + link.election_timeout / 10);
            }
            let Ok(Some((peer, reply))) = timeout_at(deadline, replies.next()).await else { break };
            match reply {
                _ if !voters.contains(&peer) => continue,
                Ok(time) => clocks.push(time.wall_clock),
                // Without RPCs, the clock of the leader is the only one.
                Err(AskError::Unsupported(_)) => clocks.push(own_clock()),
                Err(AskError::NotAnswering(_)) => {}
                Err(_) => continue,
            }
            missing = missing.saturating_sub(1);
        }
        let agreed = Range::of_majority(&clocks, voters.len());
        agreed.inspect(|range| link.time.on_agreed(link.clock.now(), *range)).is_some()
    }

    /// Passes the reading of a peer to the clock. A late one is outdated, as after a pause of this process.
    async fn ask(&self, peer: NodeId) -> Result<PeerTime, AskError> {
        let link = &self.link;
        let asked_at = link.clock.now();
        let reply = timeout(link.election_timeout, link.rpcs.ask_for_time(peer)).await;
        let now = link.clock.now();
        let reply = reply.ok().filter(|_| now.since(asked_at) <= link.election_timeout);
        let reply = reply.ok_or(AskError::TimedOut(peer))??;
        Ok(PeerTime {
            reading: reply.reading.inspect(|reading| link.time.on_reading(now, *reading)),
            wall_clock: reply.wall_clock(asked_at, now),
            agreed: reply.agreed(asked_at, now),
        })
    }

    /// Waits until `ends` returns true for the leadership, or the time has passed.
    async fn pause(&self, time: Duration, ends: impl FnMut(Leadership) -> bool) {
        if let Ok(None) = timeout(time, self.link.leadership().wait_for(ends)).await {
            std::future::pending().await // The node stops.
        }
    }
}
