//! The steps of a script on hosts. The methods that only look are in `observe`.

use std::convert::Infallible;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use kontiki_core::{GroupId, NodeId};
use kontiki_driver::host::placement::{is_moved, member_for};

use super::{Change, Factory, World};
use crate::sim::hosts::{GroupKey, Setup, is_supported};
use crate::sim::{Action, Submission, subject};
use crate::simulation::calls::CALL_TIMEOUT;
use crate::simulation::faults::fault_steps;
use crate::simulation::finding::Finding;
use crate::simulation::world::PATIENCE;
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
pub struct Call(pub(super) Option<(GroupKey, usize)>);

impl<S: Service> Hosts<S> {
    pub(super) fn start(factory: Factory, setup: Setup) -> Self {
        let Setup { hosts, seed, .. } = setup;
        Self { world: World::start(factory, setup), hosts, seed, service: PhantomData }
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
        self.wait(CALL_TIMEOUT, |World { cluster, .. }| {
            cluster.key_on(GroupId(group), host).is_some_and(|key| {
                cluster.raft(key, host).is_some_and(|raft| raft.leader().is_some())
                    && cluster.look(key, host, |it| it.instance.is_founded()) == Some(true)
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
        let removed = self.step(|world| Ok(world.cluster.remove(GroupId(group), id)));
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
            let leader = world.leader(GroupId(group)).map(|(_, leader)| leader);
            let leader = leader.filter(|it| it.id().host().get() != from);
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
            Ok(call) => self.request(call),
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
        match S::encode(&command) {
            Ok(command) => self.step(|world| world.begin_command(GroupId(group), host, command)),
            Err(reason) => panic!("cannot send the command: {reason}"),
        }
    }

    /// Waits until a command has ended, and returns its outcome.
    #[track_caller]
    pub fn finish(&mut self, call: Call) -> Outcome<S::Response> {
        self.step(|world| world.finish(call));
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
        let call = self.ask(group, host, Submission::Read);
        match self.request(call).try_map(Err::<T, ()>) {
            Ok(unanswered) => unanswered,
            Err(()) => Outcome::Executed(self.state(group, host, read)),
        }
    }

    /// Begins a read, and does not wait. The script fails if the read turns out to be stale.
    #[track_caller]
    pub fn begin_read(&mut self, group: u64, host: u64) {
        self.ask(group, host, Submission::Read);
    }

    /// Takes a snapshot of a group on a host, and removes the log before it.
    #[track_caller]
    pub fn snapshot(&mut self, group: u64, host: u64) -> Outcome<()> {
        let call = self.ask(group, host, Submission::Snapshot);
        self.request(call)
    }

    /// Stops one replica as if its state machine had failed, until its host restarts.
    #[track_caller]
    pub fn stop_replica(&mut self, group: u64, host: u64) {
        let host = self.id(host);
        self.step(|world| {
            world.cluster.fail_replica(GroupId(group), host);
            Ok(())
        });
    }

    fault_steps!();

    /// Repairs all links and disks, resumes all hosts, and restarts those that are down or have a
    /// stopped replica.
    #[track_caller]
    pub fn repair(&mut self) {
        self.act(Action::Calm);
    }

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
        if let Err(reason) = self.step(|world| world.poll(|it| it.cluster.check_asleep())) {
            panic!("the groups do not sleep: {reason}\nseed: {}", self.seed);
        }
        self.now() - began
    }

    /// [Repairs](Self::repair) everything. Without further requests, each group must then have one
    /// leader, all members must apply its whole log, removed replicas must disappear, and all must
    /// sleep. Later, each leader must wake for a read without an election.
    ///
    /// A group is left out if the script has [removed](Self::remove) one of its replicas, has
    /// created it with different founders, or has damaged the logs of too many voters.
    #[track_caller]
    pub fn assert_converged(&mut self) {
        self.step(World::converge);
    }

    #[track_caller]
    fn step<T>(&mut self, step: impl FnOnce(&mut World) -> Result<T, Finding>) -> T {
        match self.world.guard(step) {
            Ok(done) => done,
            Err(finding) => panic!("{finding}\nseed: {}", self.seed),
        }
    }

    #[track_caller]
    fn wait(&mut self, most: Duration, done: impl Fn(&World) -> bool) -> Outcome<()> {
        let is_done = self.step(|world| world.run_until(most, done));
        if is_done { Outcome::Executed(()) } else { Outcome::Unknown }
    }

    #[track_caller]
    fn ask(&mut self, group: u64, host: u64, submission: Submission) -> Call {
        let host = self.id(host);
        self.step(|world| world.ask(GroupId(group), host, submission))
    }

    /// Waits for a call without a response.
    #[track_caller]
    fn request(&mut self, call: Call) -> Outcome<()> {
        self.step(|world| world.finish(call));
        let Ok(outcome) = self.world.outcome(call).try_map(|_| Ok::<_, Infallible>(()));
        outcome
    }

    #[track_caller]
    fn act(&mut self, action: Action) {
        assert!(is_supported(&action), "cannot perform `{action}` on hosts; it needs a `Group`");
        self.step(|world| {
            world.cluster.perform(action);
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
