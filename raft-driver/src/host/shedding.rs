//! Forced log compaction: keeps the shared log of a host within [its
//! limit](super::HostLimits::log_bytes).
//!
//! Above the limit, the largest running replicas compact their logs: enough of them to leave half
//! of the limit, but at most eight in a heartbeat interval. The root (the group of all hosts)
//! counts like any other, so that small groups do not take snapshots for entries that are not
//! theirs. The compactions that bound the age of the log have the same pace.

use std::collections::VecDeque;

use kontiki_core::{GroupId, Instant, ReplicaId};

use super::{Host, Slot};
use crate::threshold::Threshold;

/// The maximum number of replicas that compact their logs in one heartbeat interval.
const SHEDDING_MAX: Threshold = Threshold { usual: 8, shrunk: 1 };

#[derive(Debug)]
pub(super) struct Shedding {
    check_at: Instant,
    /// The time of the last request, and the size of the log then.
    requested: Option<(Instant, u64)>,
    /// The groups that must still compact their logs for their age, and the time for the next ones.
    expiring: VecDeque<GroupId>,
    expire_at: Instant,
}

impl Shedding {
    pub(super) fn new(now: Instant) -> Self {
        Self { check_at: now, requested: None, expiring: VecDeque::new(), expire_at: now }
    }
}

impl Host {
    /// Begins a round in which these groups compact their logs, unless the last round is incomplete.
    pub fn expire_logs(&mut self, groups: impl Iterator<Item = GroupId>) {
        if self.shedding.expiring.is_empty() {
            self.shedding.expiring = groups.collect();
        }
    }

    /// Returns the next groups of that round. Call it in every turn.
    pub fn groups_to_compact(&mut self, now: Instant) -> Vec<GroupId> {
        let Shedding { expiring, expire_at, .. } = &mut self.shedding;
        if expiring.is_empty() || now < *expire_at {
            return Vec::new();
        }
        *expire_at = now + self.config.heartbeat_interval;
        expiring.drain(..SHEDDING_MAX.get().min(expiring.len())).collect()
    }

    /// Returns the replicas that must [shed their log](crate::Driver::shed_log), which may include
    /// the root. Call it in every turn; it measures the log once in each heartbeat interval.
    ///
    /// `live_bytes` returns the size of all entries. `largest` returns a number of replicas with the
    /// sizes of their entries, including the root, and the largest first.
    #[doc(alias = "compaction")]
    pub fn replicas_to_shed(
        &mut self,
        now: Instant,
        live_bytes: impl FnOnce() -> u64,
        largest: impl FnOnce(usize) -> Vec<(ReplicaId, u64)>,
    ) -> Vec<ReplicaId> {
        if now < self.shedding.check_at {
            return Vec::new();
        }
        self.shedding.check_at = now + self.config.heartbeat_interval;
        let mut bytes = live_bytes();
        // A request that has had no effect is repeated less often.
        let is_repeated =
            |(at, before)| before == bytes && now.since(at) < self.config.election_timeout;
        if bytes <= self.limits.log_bytes || self.shedding.requested.is_some_and(is_repeated) {
            return Vec::new();
        }
        self.shedding.requested = Some((now, bytes));
        // A stopped group cannot take a snapshot, and must not be chosen instead of one that can.
        let stopped = self.slots.values().filter(|slot| !slot.is_running()).count();
        let mut chosen = Vec::new();
        for (id, own_bytes) in largest(SHEDDING_MAX.get() + stopped) {
            if chosen.len() == SHEDDING_MAX.get() || bytes <= self.limits.log_bytes / 2 {
                break;
            }
            if id.group == GroupId::ROOT || self.slots.get(&id.group).is_some_and(Slot::is_running)
            {
                chosen.push(id);
                bytes = bytes.saturating_sub(own_bytes);
            }
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kontiki_core::{Config, Founding, NodeId};

    use super::*;
    use crate::host::HostLimits;

    fn replica(group: u64) -> ReplicaId {
        ReplicaId { group: GroupId(group), member: NodeId::new(1).expect("not zero") }
    }

    fn host() -> Host {
        let id = replica(0).member;
        let limits = HostLimits { log_bytes: 1000, ..HostLimits::default() };
        let mut host = Host::new(Config::new(id), limits, 1, Instant(0));
        for group in 1..=20 {
            host.create(GroupId(group), &Founding::new("", [id]).expect("valid")).expect("created");
            host.on_started(replica(group));
        }
        host
    }

    /// Returns the chosen groups. `sizes` begins with the root's, and descends.
    fn shed(host: &mut Host, at_ms: u64, sizes: &[u64]) -> Vec<u64> {
        let now = Instant(0) + Duration::from_millis(at_ms);
        let largest = |count| (0..).map(replica).zip(sizes.iter().copied()).take(count).collect();
        let chosen = host.replicas_to_shed(now, || sizes.iter().sum(), largest);
        chosen.iter().map(|id| id.group.0).collect()
    }

    #[test]
    fn the_root_sheds_its_own_entries_and_small_groups_keep_theirs() {
        assert_eq!(shed(&mut host(), 0, &[2000, 100, 100]), [0]);
        assert_eq!(shed(&mut host(), 0, &[600, 500, 100]), [0, 1]);
        assert!(shed(&mut host(), 0, &[500, 500]).is_empty());
    }

    #[test]
    fn eight_running_replicas_shed_at_a_time() {
        let mut host = host();
        host.on_stopped(replica(1));
        assert_eq!(shed(&mut host, 0, &[500; 20]), [0, 2, 3, 4, 5, 6, 7, 8]);
        assert!(shed(&mut host, 1, &[600; 20]).is_empty());
        assert!(shed(&mut host, 500, &[500; 20]).is_empty());
        assert_eq!(shed(&mut host, 1000, &[500; 20]).len(), 8);
    }
}
