//! The methods of a script that look at hosts and groups, and let no time pass.

use std::time::Duration;

use kontiki_core::{GroupId, Raft};
use kontiki_driver::host::{Host, ReplicaState};

use super::{Call, Counts, Hosts};
use crate::simulation::model::look_at;
use crate::simulation::{Outcome, Service};

impl<S: Service> Hosts<S> {
    /// Returns the virtual time since the hosts were started.
    pub fn now(&self) -> Duration {
        self.world.now()
    }

    /// Returns the outcome of a command so far.
    #[track_caller]
    pub fn outcome(&self, call: Call) -> Outcome<S::Response> {
        self.world.response::<S>(call.0)
    }

    /// Looks at the state of a replica as it is now, which may be stale. It must be running.
    #[track_caller]
    pub fn state<T>(&self, group: u64, host: u64, look: impl FnOnce(&S::State) -> T) -> T {
        let (simulator, id) = (&self.world.simulator, self.id(host));
        let key = simulator.key_on(GroupId(group), id);
        match key
            .and_then(|key| look_at(simulator, key, id, |instance| instance.look::<S, T>(look))?)
        {
            Some(seen) => seen,
            None => panic!("host {host} runs no replica of group {group}; see `replicas`"),
        }
    }

    /// Returns the host of the leader of the newest term, among the hosts that are up.
    pub fn current_leader(&self, group: u64) -> Option<u64> {
        self.world.leader(GroupId(group)).map(|leader| leader.id().host().get())
    }

    /// Returns the host that the replica on `host` takes for the leader.
    #[track_caller]
    pub fn leader_seen_by(&self, group: u64, host: u64) -> Option<u64> {
        let host = self.id(host);
        let leader = self.rafts(group).find(|raft| raft.id().host() == host)?.leader()?;
        Some(leader.host().get())
    }

    /// Returns the highest term of the running replicas. Each election raises it.
    pub fn term(&self, group: u64) -> u64 {
        self.rafts(group).map(|raft| raft.term().0).max().unwrap_or(0)
    }

    /// Returns the hosts of the voters, as the replica with the highest commit index knows them.
    pub fn voters(&self, group: u64) -> Vec<u64> {
        let newest = self.rafts(group).max_by_key(|raft| raft.commit_index());
        let voters = newest.into_iter().flat_map(|raft| raft.membership().voters());
        let mut hosts: Vec<u64> = voters.map(|voter| voter.host().get()).collect();
        hosts.sort_unstable();
        hosts
    }

    /// Returns the running hosts that have a replica, also one that is stopped or no longer a member.
    pub fn replicas(&self, group: u64) -> Vec<u64> {
        self.states(group).map(|(host, _)| host).collect()
    }

    /// Returns whether the group has replicas on running hosts, and all of them sleep.
    pub fn is_asleep(&self, group: u64) -> bool {
        let mut states = self.states(group).peekable();
        states.peek().is_some() && states.all(|(_, state)| state == ReplicaState::Asleep)
    }

    /// Returns whether a running host has ever removed a replica of the group.
    #[track_caller]
    pub fn has_tombstone(&self, group: u64, host: u64) -> bool {
        self.running(host).has_tombstone(GroupId(group))
    }

    /// Returns whether the process of a host exists. A host stops by itself when its disk fails.
    #[track_caller]
    pub fn is_running(&self, host: u64) -> bool {
        self.world.simulator.is_running(self.id(host))
    }

    /// Returns the other hosts that a running host takes for live.
    #[track_caller]
    pub fn live_hosts(&self, host: u64) -> Vec<u64> {
        self.running(host).live_hosts().map(|id| id.get()).collect()
    }

    /// Returns the size of the entries of all groups in the log of a running host.
    #[track_caller]
    pub fn log_bytes(&self, host: u64) -> u64 {
        self.running(host);
        self.world.simulator.log_bytes(self.id(host)).unwrap_or(0)
    }

    /// Returns the messages, syncs and turns of a host so far.
    #[track_caller]
    pub fn counts(&self, host: u64) -> Counts {
        self.world.simulator.counts(self.id(host))
    }

    #[track_caller]
    fn running(&self, host: u64) -> &Host {
        match self.world.simulator.host(self.id(host)) {
            Some(host) => host,
            None => panic!("host {host} is down; restart it"),
        }
    }

    fn rafts(&self, group: u64) -> impl Iterator<Item = &Raft> {
        let simulator = &self.world.simulator;
        simulator.keys_of(GroupId(group)).flat_map(|key| simulator.rafts(key))
    }

    fn states(&self, group: u64) -> impl Iterator<Item = (u64, ReplicaState)> {
        let simulator = &self.world.simulator;
        let state = move |id| simulator.host(id)?.state(GroupId(group));
        simulator.ids().into_iter().filter_map(move |id| Some((id.get(), state(id)?)))
    }
}
