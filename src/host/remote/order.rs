//! The order in which a caller tries the hosts of a group.
//!
//! Each answer names the leader, which saves later calls a hop. But a leader whose state machine is
//! slow answers after its followers. So a caller stays away from a host that was *late*, and afterwards
//! waits only briefly for it, until it answers in time again.

use std::time::Duration;

use kontiki_core::NodeId;
use tokio::time::Instant;

/// The time after which a call also tries other hosts, in election timeouts.
const PATIENCE_TIMEOUTS: u32 = 2;
/// The part of an election timeout for which a call waits for a host that was late.
const RETRIAL_DIVISOR: u32 = 10;
/// The time for which a late host is not preferred as the leader, in election timeouts.
const AVOIDANCE_TIMEOUTS: u32 = 10;

pub(super) struct HostOrder {
    election_timeout: Duration,
    /// The hosts to try first, the most promising one at the front.
    first: Vec<NodeId>,
    /// The hosts that have not answered since they were late, each with the end of its avoidance.
    late: Vec<(NodeId, Instant)>,
}

impl HostOrder {
    pub(super) fn new(first: Vec<NodeId>, election_timeout: Duration) -> Self {
        Self { election_timeout, first, late: Vec::new() }
    }

    pub(super) fn first(&self) -> Vec<NodeId> {
        self.first.clone()
    }

    /// Returns the usual time after which a call also tries other hosts.
    pub(super) fn patience(&self) -> Duration {
        self.election_timeout * PATIENCE_TIMEOUTS
    }

    /// Returns that time for the first host of a call.
    pub(super) fn first_patience(&self) -> Duration {
        let is_retrial = self.late.iter().any(|(host, _)| Some(host) == self.first.first());
        if is_retrial { self.election_timeout / RETRIAL_DIVISOR } else { self.patience() }
    }

    /// Handles the answer of a host, which has named the host of its leader.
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

    /// Handles a host that has not answered in time. `all` are the candidates, in their order.
    pub(super) fn on_late(&mut self, host: NodeId, all: Vec<NodeId>) {
        self.late.retain(|(late, _)| *late != host && all.contains(late));
        self.late.push((host, Instant::now() + self.election_timeout * AVOIDANCE_TIMEOUTS));
        self.on_failed(host, all);
    }

    /// Lets all other candidates come before this host.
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
        let next = |order: &HostOrder| (order.first()[0], order.first_patience());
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
