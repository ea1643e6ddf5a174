//! Disks that go back in time, and the calls with which cores protect each other from them.

use kontiki_core::{Effect, Instant, NodeId, Raft};

use super::{CoreCluster, Member};

/// Restored disks.
impl CoreCluster {
    /// Turns the oracles off: a disk that goes back in time breaks the promises that they check.
    pub fn allow_restored_disks(&mut self) {
        self.has_restored_disks = true;
    }

    /// Gives a stopped node the disk of `copy`, an earlier clone of it. `is_told` says whether the
    /// node learns of that at its start.
    pub fn restore_disk(&mut self, id: NodeId, copy: &Member, is_told: bool) {
        assert!(self.has_restored_disks, "restored disks are allowed");
        let member = self.member_mut(id);
        assert!(member.raft.is_none(), "the node is stopped");
        member.store = copy.store.clone();
        member.machine = copy.machine.clone();
        member.store.set_restored(is_told);
    }

    /// Calls a method of a running core that is not an event, and performs its effects.
    pub fn call<T>(
        &mut self,
        id: NodeId,
        call: impl FnOnce(&mut Raft, Instant, &mut Vec<Effect>) -> T,
    ) -> T {
        let now = self.members[&id].clock.local(self.clock);
        let raft = self.member_mut(id).raft.as_mut().expect("the node runs");
        let mut effects = Vec::new();
        let result = call(raft, now, &mut effects);
        self.end_step(id, effects);
        result
    }
}
