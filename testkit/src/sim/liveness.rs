//! The conditions that hold some time after all faults are repaired.
//!
//! **The root recovers.** A leader commits, and every running member applies its whole log.
//!
//! **Hosted groups converge without requests.** Each group has one leader, every member has applied
//! its whole log, changes are complete, removed replicas are gone, and all replicas sleep.

use kontiki_core::{GroupId, Incarnation, NodeId, Raft};
use kontiki_driver::host::ReplicaState;

use super::Mark;
use super::simulator::{GroupKey, ROOT, Simulator};
use crate::oracles::NodeView as _;

/// The root.
impl Simulator {
    /// Returns the leader if it has committed an entry of the newest term known to any member.
    pub(crate) fn committing_leader(&self) -> Option<NodeId> {
        let leader = self.leader(ROOT)?;
        let members = leader.membership().members().iter();
        let mut rafts = members.filter_map(|member| self.raft(ROOT, member.id));
        let is_newest = rafts.all(|raft| raft.term() <= leader.term());
        let has_committed = leader.term_at(leader.commit_index()) == Some(leader.term());
        (has_committed && is_newest).then_some(leader.id())
    }

    /// Checks that all running members have the leader's log and have applied it.
    pub(crate) fn have_caught_up(&self) -> Result<(), String> {
        let leader = self.leader(ROOT).ok_or("the cluster has lost its leader")?;
        let (id, last) = (leader.id(), leader.last());
        if leader.applied_index() != last.index {
            return Err(format!("{id:?} has not applied its whole log"));
        }
        for member in leader.membership().members() {
            let Some(other) = self.raft(ROOT, member.id) else { continue };
            let disk = Incarnation::new(self.nodes[&member.id].incarnation);
            if member.incarnation.is_some_and(|known| Some(known) != disk) {
                continue; // A wiped node may know only members that were removed.
            }
            if other.awaited_voters().is_some_and(|mut voters| voters.any(|id| !self.is_up(id))) {
                continue; // A restored node waits until this voter is back or removed.
            }
            if other.last() != last || other.applied_index() != last.index {
                return Err(format!("{:?} has not caught up with {id:?}", member.id));
            }
        }
        Ok(())
    }

    /// Returns whether too many logs are damaged or restored to elect a leader.
    pub(crate) fn may_have_no_leader(&self) -> bool {
        let is_whole = |id: NodeId| {
            self.raft(ROOT, id).is_some_and(|raft| {
                raft.repair_target().is_none() && raft.awaited_voters().is_none()
            })
        };
        // A late founder cannot stand in for a damaged one: it needs the others to record its disk.
        let unrecorded: Vec<_> = self.rafts(ROOT).flat_map(Raft::unrecorded_voters).collect();
        let has_damage = self.nodes.values().any(|node| node.is_damaged);
        let is_whole = |id| is_whole(id) && !(has_damage && unrecorded.contains(&id));
        let mut monitor = self.monitor(ROOT);
        let is_stuck = monitor.shadows.values().any(|shadow| {
            let (_, membership) = shadow.live().membership();
            membership.voters().len() > 0 && !membership.has_quorum(is_whole)
        });
        if is_stuck {
            monitor.mark(Mark::QuorumLostToDamage);
        }
        is_stuck
    }
}

/// The groups of hosts.
impl Simulator {
    /// Returns the groups that must converge.
    pub(crate) fn sound_groups(&self) -> impl Iterator<Item = GroupKey> {
        (ROOT + 1..self.groups.len()).filter(|key| !self.is_excused(*key))
    }

    /// Returns whether a host is down because of damage.
    pub(crate) fn has_lost_host(&self) -> bool {
        self.nodes.values().any(|node| node.is_damaged && node.process.is_none())
    }

    /// Returns the first obstacle to convergence.
    pub(crate) fn check_converged(&self) -> Result<(), String> {
        if let Some(id) = self.ids().into_iter().find(|id| !self.is_up(*id)) {
            return Err(format!("host {id} is down"));
        }
        let converges = |key: GroupKey| {
            let id = self.groups[key].id;
            self.check_group(key).map_err(|it| format!("group {id} {it}{}", self.describe(key)))
        };
        self.sound_groups().try_for_each(converges)?;
        self.check_asleep()
    }

    /// Returns the first replica that is starting or awake on a host that is up.
    pub(crate) fn check_asleep(&self) -> Result<(), String> {
        let hosts = self.ids().into_iter().filter(|id| self.is_up(*id));
        let mut replicas = hosts.filter_map(|id| self.host(id)).flat_map(|host| host.replicas());
        let is_excused = |id: GroupId| self.keys_of(id).any(|key| self.is_excused(key));
        let awake = replicas.find(|(replica, state)| {
            matches!(state, ReplicaState::Starting | ReplicaState::Awake)
                && !is_excused(replica.group)
        });
        let Some((replica, _)) = awake else { return Ok(()) };
        let replicas: String = self.keys_of(replica.group).map(|key| self.describe(key)).collect();
        Err(format!("group {} is awake on host {}{replicas}", replica.group, replica.member.host()))
    }

    /// Returns whether the script has made convergence impossible: it has created the id twice with
    /// other founders, removed a replica, or damaged the logs of too many voters.
    fn is_excused(&self, key: GroupKey) -> bool {
        let group = &self.groups[key];
        let is_whole = |voter: NodeId| {
            self.raft(key, voter.host()).is_none_or(|raft| raft.repair_target().is_none())
        };
        let is_stuck = |raft: &Raft| {
            match raft.membership().voters().len() {
                0 => raft.repair_target().is_some(), // The members were lost with the snapshot.
                _ => !raft.membership().has_quorum(is_whole),
            }
        };
        // Excuse: damaged majority.
        group.is_abandoned
            || self.keys_of(group.id).count() > 1
            || self.leader(key).is_none() && self.rafts(key).any(is_stuck)
    }

    fn check_group(&self, key: GroupKey) -> Result<(), String> {
        let Some(leader) = self.leader(key) else {
            // A crash may undo a creation before any replica has written.
            let monitor = self.monitor(key);
            let has_written = monitor.shadows.values().any(|it| it.durable().hard_state.term.0 > 0);
            let exists = has_written || self.rafts(key).next().is_some();
            return if exists { Err("has no leader".into()) } else { Ok(()) };
        };
        let membership = leader.membership();
        if membership.is_joint() || membership.promoted(|_| true).is_some() {
            return Err("has not completed a change of its members".into());
        }
        let priority = |id| membership.member(id).map(|member| member.priority);
        if membership.voters().any(|voter| priority(voter) > priority(leader.id())) {
            return Err("is not led by its preferred voter".into());
        }
        for member in membership.members() {
            let raft = self.raft(key, member.id.host()).filter(|raft| raft.id() == member.id);
            let Some(raft) = raft else {
                return Err(format!("has no replica on host {}", member.id.host()));
            };
            if (raft.term(), raft.leader()) != (leader.term(), Some(leader.id())) {
                return Err(format!("is not led on host {}", member.id.host()));
            }
            if raft.applied_index() != leader.last().index {
                return Err(format!("is behind on host {}", member.id.host()));
            }
        }
        match self.rafts(key).find(|raft| membership.member(raft.id()).is_none()) {
            Some(raft) => Err(format!("keeps a removed replica on host {}", raft.id().host())),
            None => Ok(()),
        }
    }

    /// Returns a line for each running replica.
    fn describe(&self, key: GroupKey) -> String {
        let line = |raft: &Raft| {
            let id = raft.id();
            let state = self.host(id.host()).and_then(|host| host.state(self.groups[key].id));
            format!(
                "\n  host {}, generation {}: {}, {:?} in term {}, leader {:?}, applied {} of {}, \
                 members {}",
                id.host(),
                id.generation(),
                if state == Some(ReplicaState::Asleep) { "asleep" } else { "awake" },
                raft.role(),
                raft.term(),
                raft.leader().map(|leader| leader.host().get()),
                raft.applied_index(),
                raft.last().index,
                raft.membership(),
            )
        };
        self.rafts(key).map(line).collect()
    }
}
