//! Leader caching and hedged requests: the order in which a caller tries the hosts of a group.
//!
//! Each reply names the leader, which saves later calls a hop. But a leader with a slow state
//! machine replies later than its followers. A caller therefore avoids a host that was *late* for a
//! while. Afterwards it waits only briefly for that host, until the host replies in time again.

use std::time::Duration;

use kontiki_core::NodeId;
use tokio::time::Instant;

/// The time after which a call also tries other hosts, in election timeouts.
const HEDGE_TIMEOUTS: u32 = 2;
/// A call waits for a host that was late for an election timeout divided by this number.
const RETRIAL_DIVISOR: u32 = 10;
/// The time for which a late host is not preferred as the leader, in election timeouts.
const AVOIDANCE_TIMEOUTS: u32 = 10;

pub(super) struct HostOrder {
    election_timeout: Duration,
    /// The hosts to try first, the most promising one at the front.
    first: Vec<NodeId>,
    /// The hosts that have not replied since they were late, each with the time until which it is
    /// avoided.
    late: Vec<(NodeId, Instant)>,
}

impl HostOrder {
    pub(super) fn new(first: Vec<NodeId>, election_timeout: Duration) -> Self {
        Self { election_timeout, first, late: Vec::new() }
    }

    pub(super) fn first(&self) -> Vec<NodeId> {
        self.first.clone()
    }

    /// Returns the hedge delay: the usual time after which a call also tries other hosts.
    pub(super) fn hedge_delay(&self) -> Duration {
        self.election_timeout * HEDGE_TIMEOUTS
    }

    /// Returns the hedge delay for the first host of a call, which is shorter if that host was
    /// late.
    pub(super) fn first_hedge_delay(&self) -> Duration {
        let is_retrial = self.late.iter().any(|(host, _)| Some(host) == self.first.first());
        if is_retrial { self.election_timeout / RETRIAL_DIVISOR } else { self.hedge_delay() }
    }

    /// Handles the reply of a host, which has named the host of its leader.
    pub(super) fn on_answered(&mut self, host: NodeId, leader: Option<NodeId>) {
        self.late.retain(|(late, _)| *late != host);
        self.prefer(host);
        let is_avoided = |leader: &NodeId| {
            self.late.iter().any(|(late, until)| late == leader && Instant::now() < *until)
        };
        if let Some(leader) = leader.filter(|leader| !is_avoided(leader)) {
            self.prefer(leader);
        }
    }

    /// Handles a host that has not replied in time. `all` are the candidates, in their order.
    pub(super) fn on_late(&mut self, host: NodeId, all: Vec<NodeId>) {
        self.late.retain(|(late, _)| *late != host && all.contains(late));
        self.late.push((host, Instant::now() + self.election_timeout * AVOIDANCE_TIMEOUTS));
        self.on_failed(host, all);
    }

    /// Moves this host behind all other candidates.
    pub(super) fn on_failed(&mut self, host: NodeId, mut all: Vec<NodeId>) {
        all.retain(|other| *other != host);
        all.push(host);
        self.first = all;
    }

    fn prefer(&mut self, host: NodeId) {
        if self.first.first() != Some(&host) {
            self.first.retain(|other| *other != host);
            self.first.insert(0, host);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_late_leader_is_avoided_and_then_tried_briefly() {
        let [leader, follower] = [1, 2].map(|id| NodeId::new(id).expect("not zero"));
        let mut order = HostOrder::new(Vec::new(), SECOND);
        let next = |order: &HostOrder| (order.first()[0], order.first_hedge_delay());
        order.on_answered(follower, Some(leader));
        assert_eq!(next(&order), (leader, 2 * SECOND));

        order.on_late(leader, order.first());
        order.on_answered(follower, Some(leader));
        assert_eq!(next(&order), (follower, 2 * SECOND));

        tokio::time::sleep(10 * SECOND).await;
        order.on_answered(follower, Some(leader));
        assert_eq!(next(&order), (leader, SECOND / 10));
        order.on_answered(leader, Some(leader));
        assert_eq!(next(&order), (leader, 2 * SECOND));
    }
}
