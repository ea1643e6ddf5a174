//! Tests a service with many groups on shared hosts: by a script, or by a random search.
//!
//! Each host runs Kontiki's real logic of a host, a driver for each replica, and the shared log.
//! Every group has a model of its own, and all [checks](super#what-is-checked) apply to it.
//!
//! ```
//! use kontiki_driver::{App, sessions::Context};
//! use kontiki_testkit::simulation::hosts::{HostSearch, HostSimulation};
//! use kontiki_testkit::simulation::{Outcome::Executed, Simulation};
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
//!     Simulation::new(Sum::default)
//! }
//!
//! let mut hosts = HostSimulation::new(sum).hosts(4).start();
//! assert_eq!(hosts.create(7, 1, &[1, 2, 3]), Executed(()));
//! assert_eq!(hosts.execute(7, 1, 5), Executed(5));
//! assert_eq!(hosts.move_replica(7, 1, 4), Executed(()));
//! assert_eq!(hosts.execute(7, 4, 3), Executed(8));
//! hosts.assert_converged();
//!
//! HostSearch::new(sum, |dice| dice.below(100)).seeds(1..=2).run();
//! ```

mod change;
mod observe;
mod steps;

use std::rc::Rc;
use std::time::Duration;

pub use change::Change;
pub use kontiki_driver::host::HostLimits;
pub use steps::{Call, Hosts};

use super::calls::CALL_TIMEOUT;
pub use super::search::HostSearch;
use super::{Service, Simulation};
pub use crate::sim::hosting::Counts;
use crate::sim::{Layout, Setup, settings_of};

/// The most hosts of a simulation.
const HOSTS_MAX: u64 = 1000;

/// A service on several hosts, from which [`Hosts`] are started.
#[must_use]
pub struct HostSimulation<S: Service> {
    simulation: Rc<dyn Fn() -> Simulation<S>>,
    setup: Setup,
    is_varied: bool,
}

impl<S: Service> HostSimulation<S> {
    /// Simulates three hosts. `simulation` is called once for each group, so its checks may keep
    /// accounts of that group. Its nodes and its seed are ignored.
    pub fn new(simulation: impl Fn() -> Simulation<S> + 'static) -> Self {
        let setup = Setup::new(Layout::Hosts, 3, 1, CALL_TIMEOUT);
        Self { simulation: Rc::new(simulation), setup, is_varied: false }
    }

    /// Sets the number of hosts, whose ids begin at 1. Default 3.
    ///
    /// # Panics
    /// The number is not between 1 and 1,000.
    #[track_caller]
    pub fn hosts(mut self, hosts: u64) -> Self {
        self.setup.nodes = checked_hosts(hosts);
        self
    }

    /// Sets the seed of all delays and of the effects of power cuts. Default 1.
    pub fn seed(mut self, seed: u64) -> Self {
        self.setup.seed = seed;
        self
    }

    /// Lets leaders serve reads under a lease.
    pub fn with_leases(mut self) -> Self {
        self.setup.settings.lease = true;
        self
    }

    /// Sets the limits of each host.
    pub fn limits(mut self, limits: HostLimits) -> Self {
        self.setup.limits = limits;
        self
    }

    /// Sets the virtual time that a host needs for one turn of a replica, or for receiving four
    /// messages. Default 10 µs.
    ///
    /// # Panics
    /// The time is zero, or more than a second.
    #[track_caller]
    pub fn turn_time(mut self, time: Duration) -> Self {
        let is_valid = !time.is_zero() && time <= Duration::from_secs(1);
        assert!(is_valid, "a turn cannot take {time:?}; use more than zero, and at most a second");
        self.setup.turn_time = time;
        self
    }

    /// Lets the seed choose the settings and the limits, as in a [`HostSearch`]: leases, snapshots,
    /// and the speeds of disks, clocks and the network.
    pub fn varied(mut self) -> Self {
        self.is_varied = true;
        self
    }

    /// Starts the hosts, without groups.
    ///
    /// # Panics
    /// The first state cannot be encoded.
    #[track_caller]
    pub fn start(self) -> Hosts<S> {
        let Self { simulation, setup, is_varied } = self;
        let setup = if is_varied { varied(setup) } else { setup };
        Hosts::start(Rc::new(move || simulation().into_release()), setup)
    }
}

#[track_caller]
pub(super) fn checked_hosts(hosts: u64) -> u64 {
    assert!(
        (1..=HOSTS_MAX).contains(&hosts),
        "cannot simulate {hosts} hosts; use 1 to {HOSTS_MAX}"
    );
    hosts
}

/// Returns the setup with the settings and the limits of its seed.
pub(super) fn varied(mut setup: Setup) -> Setup {
    setup.settings = settings_of(setup.seed);
    if setup.settings.tight {
        setup.limits.unsynced_bytes = 1000;
        setup.limits.cached_bytes = 500;
        setup.limits.log_bytes = 4000;
    }
    setup
}
