//! Tests your own service deterministically: by a script, or by a random search that shrinks a
//! failure to a script.
//!
//! The nodes run Kontiki's real core, driver, log and session table in one thread. Disks, clocks and
//! the network are simulated, so a minute takes milliseconds, and a seed always gives the same run.
//!
//! The simulated clients bypass the send queue of a session, which batches, admits and retries the
//! calls of a real node. A [`World`](crate::world::World) runs that queue too.
//!
//! ```
//! use kontiki_driver::{App, sessions::Context};
//! use kontiki_testkit::simulation::{Outcome::Executed, Search, Simulation};
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Sum(u64);
//!
//! impl App for Sum {
//!     type Command = u64;
//!     type Response = u64;
//!
//!     fn apply(&mut self, _: &Context, number: u64) -> u64 {
//!         self.0 += number;
//!         self.0
//!     }
//! }
//!
//! fn sum() -> Simulation<Sum> {
//!     Simulation::new(Sum::default).check(|number, total, _| assert!(total >= number))
//! }
//!
//! let mut group = sum().start();
//! assert_eq!(group.execute(1, 5), Executed(5));
//! group.crash(1);
//! assert_eq!(group.execute(2, 3), Executed(8));
//! group.assert_converged();
//!
//! Search::new(sum, |dice| dice.below(100)).seeds(1..=5).run();
//! ```
//!
//! [`hosts`] does the same for many groups on shared hosts.
//!
//! # What is checked
//!
//! A *model* is one more copy of your service. It executes each committed command once, and never
//! restarts. After every entry, a script or a search fails if
//!
//! - the state or the response of a node differs from the model's;
//! - the calls are not linearizable with respect to the model;
//! - `apply`, an [invariant](Simulation::invariant) or a [check](Simulation::check) panics;
//! - a node stops because it cannot read a command or a snapshot;
//! - a node of another release encodes an ordinary command so that a member cannot read it;
//! - a rule of Raft is violated.

mod calls;
mod diagram;
mod finding;
mod group;
pub mod hosts;
mod model;
mod outcome;
mod release;
mod search;
mod service;
mod steps;
mod wall_clock;
mod world;

use std::any::TypeId;
use std::sync::Arc;

use kontiki_driver::sessions::Answer;
use kontiki_driver::{App, StateMachine};
use serde::Serialize;

pub use group::{Call, Group};
pub use outcome::{Outcome, Refused};
#[cfg(feature = "proptest")]
pub use search::strategy;
pub use search::{Failure, Search, Summary};
pub use service::{Machine, Service, WithSessions, parse};

pub use crate::Dice;
pub use crate::sim::Fault;
use service::{Detail, Seen};

/// The most founders of a group.
const NODES_MAX: u64 = 9;

/// A service with its invariants, from which a [`Group`] is started.
#[must_use]
pub struct Simulation<S: Service> {
    make: Arc<dyn Fn() -> S::State + Send + Sync>,
    view: Option<View<S>>,
    invariants: Vec<Invariant<S>>,
    checks: Vec<Check<S>>,
    nodes: u64,
    seed: u64,
}

type View<S> = Arc<dyn Fn(&<S as Service>::State, Detail) -> Result<Seen, String> + Send + Sync>;
type Invariant<S> = Box<dyn FnMut(&<S as Service>::State) + Send>;
type Check<S> = Box<
    dyn FnMut(&<S as Service>::Command, &<S as Service>::Response, &<S as Service>::State) + Send,
>;

impl<A: App> Simulation<A> {
    /// Simulates an [`App`]. `make` returns the first state, for each start of a node.
    pub fn new(make: impl Fn() -> A + Send + Sync + 'static) -> Self {
        Self::of(Arc::new(make))
    }
}

impl<M: StateMachine> Simulation<Machine<M>>
where
    Machine<M>: Service<State = M>,
{
    /// Simulates a [`StateMachine`] whose commands are proposed once, as by `Handle::propose`.
    ///
    /// `make` must return an empty machine each time. The simulator provides the durability, and
    /// ignores [`durable`](StateMachine::durable).
    ///
    /// # Panics
    /// The machine has sessions.
    #[track_caller]
    pub fn of_machine(make: impl Fn() -> M + Send + Sync + 'static) -> Self {
        let has_sessions = TypeId::of::<M::Response>() == TypeId::of::<Answer>();
        assert!(!has_sessions, "the machine has sessions; use `Simulation::with_sessions`");
        Self::of(Arc::new(make))
    }
}

impl<M: StateMachine<Response = Answer>> Simulation<WithSessions<M>> {
    /// Like [`of_machine`](Self::of_machine), for a machine that embeds a table of sessions. Its
    /// commands are retried, as by `Session::execute`.
    pub fn with_sessions(make: impl Fn() -> M + Send + Sync + 'static) -> Self {
        Self::of(Arc::new(make))
    }
}

impl<S: Service> Simulation<S> {
    fn of(make: Arc<dyn Fn() -> S::State + Send + Sync>) -> Self {
        Self { make, view: None, invariants: Vec::new(), checks: Vec::new(), nodes: 3, seed: 1 }
    }

    /// Sets the number of founders, whose ids begin at 1. Default 3.
    ///
    /// # Panics
    /// The number is not between 1 and 9.
    #[track_caller]
    pub fn nodes(self, nodes: u64) -> Self {
        assert!((1..=NODES_MAX).contains(&nodes), "cannot simulate {nodes} nodes; use 1 to 9");
        Self { nodes, ..self }
    }

    /// Sets the seed of all delays and of the effects of power cuts. Default 1.
    pub fn seed(self, seed: u64) -> Self {
        Self { seed, ..self }
    }

    /// Adds an invariant of the state, which holds unless it panics. It is called after every entry.
    pub fn invariant(mut self, invariant: impl FnMut(&S::State) + Send + 'static) -> Self {
        self.invariants.push(Box::new(invariant));
        self
    }

    /// Adds a check of each command, its response and the state after it, which holds unless it
    /// panics. It is called once for each command of a caller, in the order of execution, so it may
    /// keep accounts of its own.
    pub fn check(
        mut self,
        check: impl FnMut(&S::Command, &S::Response, &S::State) + Send + 'static,
    ) -> Self {
        self.checks.push(Box::new(check));
        self
    }

    /// Compares the states by this value, field by field. By default an [`App`] is compared by all
    /// that it serializes, and a [`StateMachine`] by the bytes of its snapshot.
    pub fn compare_by<T: Serialize>(
        self,
        view: impl Fn(&S::State) -> T + Send + Sync + 'static,
    ) -> Self {
        Self { view: Some(Arc::new(move |state, detail| Seen::of(&view(state), detail))), ..self }
    }

    /// Starts the nodes, and returns when node 1 leads.
    ///
    /// # Panics
    /// The first state cannot be encoded, or violates an invariant.
    #[track_caller]
    pub fn start(self) -> Group<S> {
        Group::start(self)
    }
}
