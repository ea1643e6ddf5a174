//! Real nodes and hosts on simulated machines, beside your own async code.
//!
//! A [`World`] runs the code that ships, from the [`Builder`] down to the bytes of the transport and
//! the log, on one thread and in virtual time. Its seed decides every delay and every fault, so the
//! same seed repeats a run.
//!
//! ```
//! # use std::time::Duration;
//! # #[derive(Default, serde::Serialize, serde::Deserialize)]
//! # struct Counter(u64);
//! # impl kontiki::App for Counter {
//! #     type Command = u64;
//! #     type Response = u64;
//! #     fn apply(&mut self, _: &kontiki::Context, n: u64) -> u64 { self.0 += n; self.0 }
//! # }
//! use kontiki_testkit::world::{Fault, World};
//!
//! World::search(0..2, async |world| {
//!     let nodes = world.start(3, |builder| builder.start(Counter::default())).await;
//!     assert_eq!(nodes.get(1).await.execute(5).await, Ok(5));
//!     world.faults(Fault::ALL, Duration::from_secs(5)).await;
//!     world.settle().await;
//!     assert_eq!(nodes.get(3).await.read(|counter| counter.0).await, Ok(5));
//! });
//! ```
//!
//! # Your own code
//!
//! A run repeats only if your code does. Take the time from tokio, and random numbers from
//! [`World::dice`]. Make each `select!` `biased`. Use no threads and no real sockets, do not depend
//! on the order of a `HashMap`, and do not let several tasks wait on one `watch` channel, which wakes
//! them in a random order. A state machine runs on the world's thread, so it must not wait for a task.
//! Your code takes no virtual time, unless it calls [`compute`].

mod faults;
mod link;
mod machine;
mod names;
mod network;
mod process;
mod run;
mod service;
mod socket;
mod threads;
mod timeline;

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use kontiki::{Builder, StartError, StopReason};
use kontiki_platform::Platform;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::Dice;
pub use faults::Fault;
pub use machine::{End, Machine};
pub use network::Network;
use process::{Process, Shared};
pub use run::{Failure, Run};
pub use service::Service;
pub use threads::{block_until, compute};

/// The time within which healed machines must settle, and the pause between two checks.
const SETTLING_MAX: Duration = Duration::from_secs(90);
const SETTLING_PAUSE: Duration = Duration::from_millis(250);

/// The longest wait for the service of a machine.
const DOWNTIME_MAX: Duration = Duration::from_secs(300);

/// Simulated machines and the network between them. Clones are cheap and share them.
#[derive(Clone)]
pub struct World {
    shared: Arc<Shared>,
    machines: Arc<Mutex<BTreeMap<u64, Machine>>>,
    /// The platform of the test itself, which has no faults.
    outside: Platform,
}

/// The services of type `S` in a world, across their restarts.
pub struct Cluster<S> {
    world: World,
    service: PhantomData<fn() -> S>,
}

impl World {
    fn new(seed: u64) -> Self {
        let shared = Arc::new(Shared::new(seed));
        let outside = Platform::of(Process::start(&shared, 0, Default::default(), 1.0));
        Self { shared, machines: Arc::default(), outside }
    }

    /// Founds a group on the machines 1 to `count`. Each start of a machine calls `program` with a
    /// builder that has the id and the members.
    ///
    /// # Panics
    /// Panics if `count` is zero, if machines have programs already, or if one does not start.
    pub async fn start<S, F>(
        &self,
        count: u64,
        program: impl Fn(Builder) -> F + Send + Sync + 'static,
    ) -> Cluster<S>
    where
        S: Service,
        F: Future<Output = Result<S, StartError>> + Send + 'static,
    {
        assert!(count > 0, "cannot start 0 machines; a group needs at least one");
        assert!(
            self.machines().is_empty(),
            "the world has a group; add to it with Machine::install"
        );
        let members: Vec<_> = (1..=count).map(|id| (id, self.machine(id).address())).collect();
        let program = Arc::new(move |builder: Builder| program(builder.members(members.clone())));
        for id in 1..=count {
            let machine = self.machine(id);
            let program = Arc::clone(&program);
            machine.install(move |builder| program(builder));
            if let Err(end) = machine.start().await {
                panic!("machine {id} {end}");
            }
        }
        self.cluster()
    }

    /// Returns the services of another type, for example after an upgrade.
    pub fn cluster<S: Service>(&self) -> Cluster<S> {
        Cluster { world: self.clone(), service: PhantomData }
    }

    /// Returns the machine with this id. The first call creates it, with an empty disk.
    ///
    /// # Panics
    /// Panics if the id is zero.
    #[track_caller]
    pub fn machine(&self, id: u64) -> Machine {
        assert_ne!(id, 0, "there is no machine 0; ids begin at 1");
        self.machines.lock().entry(id).or_insert_with(|| Machine::new(&self.shared, id)).clone()
    }

    /// Returns the machine whose task or job calls this method.
    pub fn current_machine(&self) -> Machine {
        self.machine(self.shared.timeline.machine())
    }

    /// Returns the machines that have a program and were not removed from their group, by id.
    pub fn machines(&self) -> Vec<Machine> {
        self.machines.lock().values().filter(|it| it.is_in_service()).cloned().collect()
    }

    /// Returns the network, to cut or delay its links.
    pub fn network(&self) -> &Network {
        &self.shared.network
    }

    /// Spawns a task that no fault affects. Its panic fails the run.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.outside.spawn(task)
    }

    /// Returns a new generator of random numbers that follow from the seed.
    pub fn dice(&self) -> Dice {
        Dice::new(self.outside.random())
    }

    /// Returns the virtual time since the start of the run.
    pub fn elapsed(&self) -> Duration {
        self.shared.timeline.elapsed()
    }

    /// Returns the time that all right wall clocks show. A run begins at the start of 2030.
    pub fn time_of_day(&self) -> SystemTime {
        self.shared.seeded.time_of_day()
    }

    /// Sets the wall clocks of all machines, in either direction. A running group follows within about a second.
    pub fn set_time_of_day(&self, time: SystemTime) {
        self.note("sets the time of day");
        self.shared.seeded.set_time_of_day(time);
    }

    /// Adds a line to the timeline, and to the [fingerprint](Run::fingerprint) of the run.
    pub fn note(&self, text: impl fmt::Display) {
        self.shared.timeline.note(text);
    }

    /// Returns the last 100,000 faults, notes and log messages, each with its time and its machine.
    pub fn timeline(&self) -> Vec<String> {
        self.shared.timeline.lines()
    }

    /// Sets the virtual time at which the run fails as stuck. One hour by default.
    pub fn set_time_limit(&self, limit: Duration) {
        *self.shared.time_limit.lock() = limit;
    }

    /// Ends all faults of the network and the machines, and starts the programs that do not run.
    pub async fn heal(&self) {
        self.network().heal();
        let machines = self.machines();
        machines.iter().for_each(Machine::heal);
        for machine in &machines {
            machine.finish_stopping().await;
        }
        let starts: Vec<_> = machines.iter().map(Machine::start).collect();
        for start in starts {
            drop(start.await); // Ignore the error: `Machine::end` keeps it.
        }
    }

    /// [Heals](Self::heal) the world, and waits until every node and root serves linearizable reads,
    /// no replica reports a difference, and each group of a host has a leader and sleeps. Stop your
    /// callers first.
    ///
    /// # Panics
    /// Panics with the obstacle if that takes more than 90 seconds of virtual time.
    pub async fn settle(&self) {
        self.heal().await;
        let deadline = Instant::now() + SETTLING_MAX;
        let mut restarted = BTreeSet::new();
        for goal in [service::Goal::Serving, service::Goal::AtRest] {
            while let Some(obstacle) = self.obstacle(goal).await {
                assert!(Instant::now() < deadline, "the world does not settle: {obstacle}");
                // A failed write or a power cut just before the healing may end a node only now.
                for machine in self.machines() {
                    let has_failed = matches!(
                        machine.end(),
                        Some(End::Killed | End::Stopped(StopReason::Storage(_)))
                    );
                    if has_failed && restarted.insert(machine.id()) {
                        drop(machine.start());
                    }
                }
                sleep(SETTLING_PAUSE).await;
            }
        }
        self.note("the world has settled");
    }

    async fn obstacle(&self, goal: service::Goal) -> Option<String> {
        for machine in self.machines() {
            if let Err(obstacle) = machine.check(goal).await {
                return Some(format!("machine {} {obstacle}", machine.id()));
            }
        }
        None
    }
}

impl<S: Service> Cluster<S> {
    /// Waits until a machine runs its service, and returns that. The result stays stopped after a
    /// restart of the machine, so call this method again for each use.
    ///
    /// # Panics
    /// Panics if the machine has no program, was removed from its group, or does not run a service of
    /// this type within five minutes.
    pub async fn get(&self, id: u64) -> S {
        let machine = self.world.machine(id);
        let deadline = Instant::now() + DOWNTIME_MAX;
        loop {
            if let Some(service) = machine.service() {
                return service;
            }
            assert!(machine.is_in_service(), "machine {id} has no program, or was removed");
            assert!(
                Instant::now() < deadline,
                "{machine:?} runs no {}; start it, or correct the type",
                type_name::<S>()
            );
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns the services that run now, by the ids of their machines.
    pub fn running(&self) -> Vec<S> {
        self.world.machines().iter().filter_map(Machine::service).collect()
    }
}

impl<S> Clone for Cluster<S> {
    fn clone(&self) -> Self {
        Self { world: self.world.clone(), service: PhantomData }
    }
}

impl<S> fmt::Debug for Cluster<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.world.fmt(f)
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("World").field(&self.machines()).finish()
    }
}
