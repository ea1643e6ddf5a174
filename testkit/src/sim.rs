//! Simulates a whole cluster in one thread: driver, applier, log and snapshot transfer run on
//! simulated disks, clocks and a simulated network. Time is virtual, and one seed always produces
//! the same run.
//!
//! ```text
//!   Plan ─▶ actions ──▶ ┌ Node ──────────────────────────────────┐ ◀─── clients ─▶ history
//!                       │ Driver(Raft) ─▶ Wal, Snapshots ─▶ disk │
//!   network ◀──────────▶│    └──▶ Applier ─▶ your state machine  │──▶ monitor: oracles, marks
//!                       └────────────────────────────────────────┘
//! ```
//!
//! During the fault phase the simulator applies the actions of the plan and checks safety only.
//! Then it repairs everything and also checks liveness: within a bounded time the cluster must
//! elect a leader, answer every call and reach equal states on all nodes.
//!
//! # Your own state
//!
//! [`simulation`](crate::simulation) scripts and searches your service on this simulator, and
//! explains and shrinks its failures. The constructors here make a single random run.
//! [`Cluster::for_app`] runs an [`App`](kontiki_driver::App).
//!
//! [`Cluster::new`] runs any [`StateMachine`] on three nodes under the faults of a seed. It
//! compares the bytes of [`snapshot`](StateMachine::snapshot) across nodes at equal applied index,
//! also after restarts and restored snapshots. The seed decides whether the state is kept in memory
//! or on a simulated disk of its own ([`StateMedium`]); the machine's own
//! [`durable`](StateMachine::durable) is ignored. The run fails if the machine is not
//! deterministic:
//!
//! ```
//! use std::io::{Cursor, Read};
//!
//! use kontiki_core::{Entry, Index, Payload};
//! use kontiki_driver::StateMachine;
//! use kontiki_testkit::sim::Cluster;
//!
//! /// Adds up the first byte of each command.
//! #[derive(Default)]
//! struct Sum(u64, Index);
//!
//! impl StateMachine for Sum {
//!     type Response = u64;
//!     type Error = std::io::Error;
//!
//!     fn applied(&self) -> Index {
//!         self.1
//!     }
//!
//!     fn apply(&mut self, entries: &[Entry], sums: &mut Vec<u64>) -> Result<(), Self::Error> {
//!         for entry in entries {
//!             self.1 = entry.index;
//!             if let Payload::Command(bytes) = &entry.payload {
//!                 self.0 += u64::from(bytes[0]);
//!                 sums.push(self.0);
//!             }
//!         }
//!         Ok(())
//!     }
//!
//!     fn snapshot(&self) -> Result<Box<dyn Read + Send>, Self::Error> {
//!         Ok(Box::new(Cursor::new(self.0.to_le_bytes())))
//!     }
//!
//!     fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), Self::Error> {
//!         let mut sum = [0; 8];
//!         state.read_exact(&mut sum)?;
//!         *self = Self(u64::from_le_bytes(sum), applied);
//!         Ok(())
//!     }
//! }
//!
//! let cluster = Cluster::new(1, Sum::default);
//! let report = cluster.with_commands(|dice| vec![dice.below(256) as u8].into()).run();
//! println!("{} states were equal", report.expect("Sum is deterministic").compared);
//! ```

mod action;
mod app;
mod callers;
mod checked;
pub(crate) mod hosting;
mod links;
mod liveness;
mod machine;
mod marks;
mod monitor;
mod node;
mod perform;
mod phases;
mod plan;
mod process;
mod replica;
mod rewind;
mod root;
mod run;
mod session;
mod shadow;
mod shrink;
mod simulator;
mod starting;
mod state_disk;
mod stepper;
mod swarm;
mod transfer;
mod workload;

use std::collections::BTreeSet;
use std::marker::PhantomData;

use kontiki_core::NodeId;
use kontiki_driver::StateMachine;

pub use action::{Action, NetworkFaults};
pub(crate) use checked::{AnyMachine, Reply};
pub use machine::Lists;
pub use marks::{Mark, Marks};
pub(crate) use perform::{needs_root, subject};
pub use plan::{Plan, Settings};
pub(crate) use replica::Submission;
pub use run::{Report, Violation, run, run_recorded, run_with_timeline};
pub(crate) use session::SessionCall;
pub(crate) use shrink::remove_ranges;
pub use shrink::shrink;
pub(crate) use simulator::{GroupKey, Layout, ROOT, Setup, Simulator};
pub use state_disk::StateMedium;
pub use stepper::Stepper;
pub(crate) use swarm::settings_of;
pub use swarm::{Fault, Faults, plan};
pub use workload::{CallOutcome, Request, Workload};

use crate::cluster::{Dice, node as id_of};
use checked::erase;
use phases::PlanRun;

/// A simulated cluster of whole nodes.
pub struct Cluster<S: StateMachine> {
    run: PlanRun,
    machine: PhantomData<fn() -> S>,
}

impl<S: StateMachine> Cluster<S> {
    /// Creates a cluster of three nodes that run this machine under the faults of `seed`. It has no
    /// clients yet; see [`with_commands`](Self::with_commands).
    pub fn new(seed: u64, make: impl Fn() -> S + 'static) -> Self {
        let plan = plan(seed, &Faults::all(), Some(3));
        Self::with_plan(plan, make, |_| workload::nobody())
    }

    /// Adds four clients that propose the generated commands.
    #[must_use]
    pub fn with_commands(self, commands: impl FnMut(&mut Dice) -> bytes::Bytes + 'static) -> Self {
        let clients = workload::Proposers::new(4, Box::new(commands));
        self.with_clients(Box::new(clients))
    }

    /// Replaces the clients.
    #[must_use]
    pub fn with_clients(mut self, workload: Box<dyn Workload<S>>) -> Self {
        self.run.workload = workload::erase(workload);
        self
    }

    /// Creates a cluster that runs a given plan.
    pub fn with_plan(
        plan: Plan,
        make: impl Fn() -> S + 'static,
        workload: impl FnOnce(&Settings) -> Box<dyn Workload<S>>,
    ) -> Self {
        let workload = workload(&plan.settings);
        let run = PlanRun::new(plan, Box::new(move || erase(make())));
        Self { run, machine: PhantomData }.with_clients(workload)
    }

    /// Runs the plan and the recovery phase.
    ///
    /// # Errors
    /// Returns the first violation found.
    ///
    /// # Panics
    /// Panics if a core invariant is violated. [`run`](run()) reports such a panic as a
    /// violation instead.
    pub fn run(mut self) -> Result<Report, Violation> {
        self.run.simulator.start_founders();
        self.run.run_to_end().map_err(|reason| self.run.violation(reason))
    }
}

/// Returns the nodes whose disks may be damaged or lost: always fewer than half.
pub(crate) fn minority(plan: &Plan) -> BTreeSet<NodeId> {
    let most = (plan.nodes.saturating_sub(1)) / 2;
    let first = plan.seed % plan.nodes.max(1);
    (0..most).map(|number| id_of((first + number) % plan.nodes + 1)).collect()
}
