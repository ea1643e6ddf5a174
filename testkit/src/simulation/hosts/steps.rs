//! The steps of a script on hosts. The methods that only look are in `observe`.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use kontiki_core::{GroupId, NodeId};
use kontiki_driver::host::placement::{is_moved, member_for};

use super::Change;
use crate::sim::{Action, Setup, needs_root, subject};
use crate::simulation::calls::CALL_TIMEOUT;
use crate::simulation::finding::Finding;
use crate::simulation::model::look_at;
use crate::simulation::steps::common_steps;
use crate::simulation::world::{CallId, Factory, PATIENCE, World};
use crate::simulation::{Outcome, Service};

/// Running hosts, which are numbered from 1. Groups have any number but 0, and are named first.
///
/// Time passes only in methods that wait, and in [`run_for`](Self::run_for). A call on a host that
/// has no running replica of the group is refused as [`Stopped`](crate::simulation::Refused::Stopped). The faults of a
/// *node* concern a whole host.
///
/// # Panics
/// Every method panics if a host does not exist, or if the
/// [checks](crate::simulation#what-is-checked) fail.
pub struct Hosts<S> {
    pub(super) world: World,
    hosts: u64,
    seed: u64,
    service: PhantomData<S>,
}

/// A command that was [begun](Hosts::begin).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call(pub(super) CallId);

impl<S: Service> Hosts<S> {
    #[track_caller]
    pub(super) fn start(factory: Factory, setup: Setup) -> Self {
        let Setup { nodes: hosts, seed, .. } = setup;
        match World::start(factory(), Some(factory), setup, None) {
            Ok(world) => Self { world, hosts, seed, service: PhantomData },
            Err(finding) => panic!("{finding}"),
        }
    }

    /// Creates a group on one of its founders, which invites the others. Waits until that host has
    /// the first state and knows the leader. The outcome is unknown if that takes too long.
    #[track_caller]
    #[must_use = "the creation may be refused"]
    pub fn create(&mut self, group: u64, host: u64, founders: &[u64]) -> Outcome<()> {
        let begun = self.begin_create(group, host, founders);
        if begun != Outcome::Pending {
            return begun;
        }
        let host = self.id(host);
        self.wait(CALL_TIMEOUT, |World { simulator, .. }| {
            simulator.key_on(GroupId(group), host).is_some_and(|key| {
                simulator.raft(key, host).is_some_and(|raft| raft.leader().is_some())
                    && look_at(simulator, key, host, |instance| instance.is_founded()) == Some(true)
            })
        })
    }

    /// Begins to create a group, and does not wait. The outcome is `Pending`, or a refusal.
    #[track_caller]
    pub fn begin_create(&mut self, group: u64, host: u64, founders: &[u64]) -> Outcome<()> {
        assert!(group > 0, "group 0 is the root, which is not simulated; use another number");
        let (host, founders) = (self.id(host), self.ids(founders));
        self.step(|world| Ok(world.begin_create(GroupId(group), host, &founders)))
    }

    /// Deletes the replica on a host permanently, without asking its group, as `Host::remove` does.
    /// The group is no longer expected to converge. The host must be up.
    #[track_caller]
    pub fn remove(&mut self, group: u64, host: u64) {
        let id = self.id(host);
        let removed = self.step(|world| Ok(world.simulator.remove(GroupId(group), id)));
        assert!(removed.is_some(), "host {host} is down or paused, and cannot remove a replica");
    }

    /// Moves a replica, and waits until the group has replaced the old one by the new voter.
    #[track_caller]
    #[must_use = "the change may be refused"]
    pub fn move_replica(&mut self, group: u64, from: u64, to: u64) -> Outcome<()> {
        let begun = self.change(group, Change::Move { from, to });
        if begun != Outcome::Executed(()) {
            return begun;
        }
        let to = self.id(to);
        self.wait(PATIENCE, |world| {
            let leader = world.leader(GroupId(group)).filter(|it| it.id().host().get() != from);
            let members = leader.and_then(|leader| leader.committed_membership());
            members.is_some_and(|it| is_moved(it, from, member_for(it, to)))
        })
    }

    /// Waits for a leader, passes it a change, and waits for the outcome.
    #[track_caller]
    #[must_use = "the change may be refused"]
    pub fn change(&mut self, group: u64, change: Change) -> Outcome<()> {
        self.ids(&change.hosts());
        self.wait(CALL_TIMEOUT, |world| world.leader(GroupId(group)).is_some());
        match self.step(|world| world.begin_change(GroupId(group), change)) {
            Ok(call) => self.world.request(|_| Ok(call)),
            Err(refused) => Outcome::NotExecuted(refused),
        }
    }

    /// Passes a change to the leader if there is one, and does not wait.
    #[track_caller]
    pub fn begin_change(&mut self, group: u64, change: Change) {
        self.ids(&change.hosts());
        self.step(|world| world.begin_change(GroupId(group), change).map(drop));
    }

    /// Executes a command on a host, and waits for its outcome.
    #[track_caller]
    pub fn execute(&mut self, group: u64, host: u64, command: S::Command) -> Outcome<S::Response> {
        let call = self.begin(group, host, command);
        self.finish(call)
    }

    /// Begins a command on a host, and does not wait.
    #[track_caller]
    pub fn begin(&mut self, group: u64, host: u64, command: S::Command) -> Call {
        let host = self.id(host);
        Call(self.world.begin::<S>(GroupId(group), host, &command))
    }

    /// Waits until a command has ended, and returns its outcome.
    #[track_caller]
    pub fn finish(&mut self, call: Call) -> Outcome<S::Response> {
        self.step(|world| world.finish(call.0));
        self.outcome(call)
    }

    /// Reads the state of a group on a host linearizably.
    #[track_caller]
    pub fn read<T>(
        &mut self,
        group: u64,
        host: u64,
        read: impl FnOnce(&S::State) -> T,
    ) -> Outcome<T> {
        let id = self.id(host);
        match self.world.request(|world| world.begin_read(GroupId(group), id)).try_map(Err::<T, ()>)
        {
            Ok(unanswered) => unanswered,
            Err(()) => Outcome::Executed(self.state(group, host, read)),
        }
    }

    /// Begins a read, and does not wait. The script fails if the read turns out to be stale.
    #[track_caller]
    pub fn begin_read(&mut self, group: u64, host: u64) {
        let host = self.id(host);
        self.step(|world| world.begin_read(GroupId(group), host));
    }

    /// Takes a snapshot of a group on a host, and removes the log before it.
    #[track_caller]
    pub fn snapshot(&mut self, group: u64, host: u64) -> Outcome<()> {
        let host = self.id(host);
        self.world.request(|world| world.snapshot(GroupId(group), host))
    }

    /// Stops one replica as if its state machine had failed, until its host restarts.
    #[track_caller]
    pub fn stop_replica(&mut self, group: u64, host: u64) {
        let host = self.id(host);
        self.step(|world| {
            world.simulator.fail_replica(GroupId(group), host);
            Ok(())
        });
    }

    common_steps!();

    /// Lets this much virtual time pass.
    #[track_caller]
    pub fn run_for(&mut self, duration: Duration) {
        self.step(|world| world.run_for(duration));
    }

    /// Returns the host of the leader, and waits for an election if there is none. An isolated
    /// leader counts until it has stepped down or another one is elected.
    #[track_caller]
    pub fn leader(&mut self, group: u64) -> u64 {
        self.wait(PATIENCE, |world| world.leader(GroupId(group)).is_some());
        match self.current_leader(group) {
            Some(leader) => leader,
            None => panic!("group {group} elects no leader; a majority must run and be connected"),
        }
    }

    /// Waits until all replicas on the hosts that are up sleep, and returns the time that it took.
    /// Panics after a minute.
    #[track_caller]
    pub fn wait_for_sleep(&mut self) -> Duration {
        let began = self.now();
        if let Err(reason) = self.step(|world| world.poll(|world| world.simulator.check_asleep())) {
            panic!("the groups do not sleep: {reason}\nseed: {}", self.seed);
        }
        self.now() - began
    }

    /// [Repairs](Self::repair) everything. Without further requests, each group must then have one
    /// leader, all members must apply its whole log, removed replicas must disappear, and all must
    /// sleep. Later, each leader must wake for a read without an election. Then each log is
    /// executed again, which must give the same states and responses.
    ///
    /// A group is left out if the script has [removed](Self::remove) one of its replicas, has
    /// created it with different founders, or has damaged the logs of too many voters.
    #[track_caller]
    pub fn assert_converged(&mut self) {
        self.step(World::assert_converged);
    }

    #[track_caller]
    fn step<T>(&mut self, step: impl FnOnce(&mut World) -> Result<T, Finding>) -> T {
        self.world.step(step)
    }

    #[track_caller]
    fn wait(&mut self, most: Duration, done: impl Fn(&World) -> bool) -> Outcome<()> {
        let is_done = self.step(|world| world.run_until(most, done));
        if is_done { Outcome::Executed(()) } else { Outcome::Unknown }
    }

    #[track_caller]
    fn act(&mut self, action: Action) {
        assert!(!needs_root(&action), "cannot perform `{action}` on hosts; it needs a `Group`");
        if action == Action::Calm {
            return self.repair();
        }
        self.step(|world| {
            world.perform(action);
            Ok(())
        });
    }

    #[track_caller]
    pub(super) fn id(&self, host: u64) -> NodeId {
        match NodeId::new(host).filter(|_| host <= self.hosts) {
            Some(id) => id,
            None => panic!("there is no host {host}; use 1 to {}", self.hosts),
        }
    }

    #[track_caller]
    fn ids(&self, hosts: &[u64]) -> Vec<NodeId> {
        let mut ids = Vec::new();
        for host in hosts {
            ids.push(self.id(*host));
        }
        ids
    }
}

impl<S> fmt::Debug for Hosts<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosts").field("seed", &self.seed).finish_non_exhaustive()
    }
}
