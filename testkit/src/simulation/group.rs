//! The steps of a script: calls, time, releases and assertions. The faults are in `faults`.

mod faults;

use std::any::type_name;
use std::cell::RefCell;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use std::{fmt, io};

use kontiki_core::{GroupId, NodeId};
use kontiki_driver::App;

use super::calls::CALL_TIMEOUT;
use super::diagram::Diagram;
use super::finding::Finding;
use super::model::look_at;
use super::world::{CallId, PATIENCE, World};
use super::{Outcome, Service, Simulation};
use crate::sim::{Layout, ROOT, Setup};

/// A running group of simulated nodes, which are numbered from 1.
///
/// Time passes only in methods that wait, and in [`run_for`](Self::run_for). The timeouts are the
/// engine's defaults: a silent leader is replaced after about half a second, and a call ends
/// within seven seconds.
///
/// # Panics
/// Every method panics if a node does not exist, or if the [checks](super#what-is-checked) fail.
/// The message explains the failure, and has the path of a diagram.
pub struct Group<S> {
    world: Rc<RefCell<World>>,
    diagram: Diagram,
    seed: u64,
    service: PhantomData<S>,
}

/// A command that was [begun](Group::begin).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call(CallId);

impl<S: Service> Group<S> {
    #[track_caller]
    pub(super) fn start(simulation: Simulation<S>) -> Self {
        let Simulation { nodes, seed, .. } = simulation;
        let (setup, diagram) =
            (Setup::new(Layout::Nodes, nodes, seed, CALL_TIMEOUT), Diagram::default());
        match World::start(simulation.into_release(), None, setup, Some(diagram.clone())) {
            Ok(world) => Self { world: Rc::new(world.into()), diagram, seed, service: PhantomData },
            Err(finding) => panic!("{finding}"),
        }
    }

    /// Executes a command on a node, and waits for its outcome.
    #[track_caller]
    pub fn execute(&mut self, node: u64, command: S::Command) -> Outcome<S::Response> {
        let call = self.begin(node, command);
        self.finish(call)
    }

    /// Begins a command on a node, and does not wait.
    #[track_caller]
    pub fn begin(&mut self, node: u64, command: S::Command) -> Call {
        let id = self.id(node);
        Call(self.world.borrow_mut().begin::<S>(GroupId::ROOT, id, &command))
    }

    /// Waits until a command has ended, and returns its outcome.
    #[track_caller]
    pub fn finish(&mut self, call: Call) -> Outcome<S::Response> {
        self.step(|world| world.finish(call.0));
        self.outcome(call)
    }

    /// Returns the outcome of a command so far.
    #[track_caller]
    pub fn outcome(&self, call: Call) -> Outcome<S::Response> {
        self.world.borrow().response::<S>(call.0)
    }

    /// Reads the state on a node linearizably, as `Node::read` does.
    #[track_caller]
    pub fn read<T>(&mut self, node: u64, read: impl FnOnce(&S::State) -> T) -> Outcome<T> {
        let id = self.id(node);
        match self.request(|world| world.begin_read(GroupId::ROOT, id)).try_map(Err::<T, ()>) {
            Ok(unanswered) => unanswered,
            Err(()) => Outcome::Executed(self.state(node, read)),
        }
    }

    /// Looks at the state of a node as it is now, which may be stale. The node must be running.
    #[track_caller]
    pub fn state<T>(&self, node: u64, look: impl FnOnce(&S::State) -> T) -> T {
        let (id, world) = (self.id(node), self.world.borrow());
        match look_at(&world.simulator, ROOT, id, |instance| instance.look::<S, T>(look)) {
            Some(Some(seen)) => seen,
            Some(None) => panic!(
                "node {node} runs `{}`, and not `{}`; use `as_release`",
                world.release_of(id).name,
                type_name::<S::State>()
            ),
            None => panic!("node {node} is down, and has no state; restart it"),
        }
    }

    /// Lets this much virtual time pass.
    #[track_caller]
    pub fn run_for(&mut self, duration: Duration) {
        self.step(|world| world.run_for(duration));
    }

    /// Returns the virtual time since the nodes were started.
    pub fn now(&self) -> Duration {
        self.world.borrow().now()
    }

    /// Returns the leader of the newest term, and waits for an election if there is none. An
    /// isolated leader counts until it has stepped down or another one is elected.
    #[track_caller]
    pub fn leader(&self) -> u64 {
        let has_leader = |world: &World| world.simulator.leader(ROOT).is_some();
        self.step(|world| world.run_until(PATIENCE, has_leader));
        match self.world.borrow().simulator.leader(ROOT) {
            Some(leader) => leader.id().get(),
            None => panic!("no leader is elected; a majority must run and be connected"),
        }
    }

    /// Makes a node the leader: waits for any leader, and transfers the leadership.
    #[track_caller]
    pub fn elect(&mut self, node: u64) {
        let id = self.id(node);
        let leads = self.step(|world| world.elect(id));
        assert!(leads, "cannot elect node {node}; it must run, be a voter, and reach a majority");
    }

    /// Returns the members of the group, with the learners.
    pub fn members(&self) -> Vec<u64> {
        self.world.borrow().members().into_iter().map(NodeId::get).collect()
    }

    /// Returns whether the process of a node exists. A node stops by itself when it is removed, when
    /// its disk fails, and when it is below the active version.
    #[track_caller]
    pub fn is_running(&self, node: u64) -> bool {
        let id = self.id(node);
        self.world.borrow().simulator.is_running(id)
    }

    /// Takes a snapshot on a node, and removes the log before it. Nodes take no others.
    #[track_caller]
    pub fn snapshot(&mut self, node: u64) -> Outcome<()> {
        let id = self.id(node);
        self.request(|world| world.snapshot(GroupId::ROOT, id))
    }

    /// Restarts a node with another release, which may be an earlier one. The invariants of that
    /// simulation are checked from the start of the log on; its nodes and its seed are ignored.
    #[track_caller]
    pub fn restart_as<R: Service>(&mut self, node: u64, release: Simulation<R>) {
        assert!(
            R::KIND == S::KIND,
            "the releases are different kinds of service; use one constructor"
        );
        let id = self.id(node);
        self.step(|world| world.restart_as(id, release.into_release()));
    }

    /// Returns this group with the commands and the state of another release.
    pub fn as_release<R: Service>(&self) -> Group<R> {
        let (world, diagram) = (Rc::clone(&self.world), self.diagram.clone());
        Group { world, diagram, seed: self.seed, service: PhantomData }
    }

    /// [Repairs](Self::repair) everything, and waits until all commands have ended and all members
    /// have applied the whole log. Then executes the log again, which must give the same states and
    /// responses. A minority that refuses to start because of damage is left out.
    #[track_caller]
    pub fn assert_converged(&mut self) {
        self.step(World::assert_converged);
    }

    /// Draws the messages and roles so far as a page of HTML, and returns its path.
    ///
    /// # Errors
    /// The directory of the running program is not writable.
    pub fn diagram(&self) -> io::Result<PathBuf> {
        self.diagram.write(self.seed, None)
    }

    #[track_caller]
    fn step<T>(&self, step: impl FnOnce(&mut World) -> Result<T, Finding>) -> T {
        self.world.borrow_mut().step(step)
    }

    #[track_caller]
    fn request(&self, begin: impl FnOnce(&mut World) -> Result<CallId, Finding>) -> Outcome<()> {
        self.world.borrow_mut().request(begin)
    }

    #[track_caller]
    fn id(&self, node: u64) -> NodeId {
        let ids = self.world.borrow().simulator.ids();
        let Some(id) = ids.iter().find(|id| id.get() == node) else {
            let nodes: Vec<u64> = ids.iter().map(|id| id.get()).collect();
            panic!("there is no node {node}; use one of {nodes:?}");
        };
        *id
    }
}

impl<A: App> Group<A> {
    /// Activates a version through a node, as `Node::activate_version` does.
    #[track_caller]
    pub fn activate_version(&mut self, node: u64, version: u32) -> Outcome<()> {
        let id = self.id(node);
        self.request(|world| world.activate(id, version))
    }
}

impl<S> fmt::Debug for Group<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("seed", &self.seed).finish_non_exhaustive()
    }
}
