//! The entrance to a [`Search`] on hosts. A failure is shrunk to a script for
//! [`Hosts`](crate::simulation::hosts::Hosts).

use super::{Failure, Search, Summary};
use crate::sim::Layout;
use crate::simulation::hosts::checked_hosts;
use crate::simulation::{Dice, Fault, Service, Simulation};

/// A search for commands, creations, moves and faults under which a service on hosts fails the
/// [checks](crate::simulation#what-is-checked), or its groups do not
/// [converge](crate::simulation::hosts::Hosts::assert_converged).
#[must_use]
pub struct HostSearch(Search);

impl HostSearch {
    /// Creates a search with five hosts, four groups, 40 seeds and all kinds of faults.
    ///
    /// `simulation` should be a function of a module, because the script of a failure calls it.
    /// `commands` must take all its randomness from the dice.
    pub fn new<S: Service, F: Fn() -> Simulation<S> + 'static>(
        simulation: F,
        commands: impl FnMut(&mut Dice) -> S::Command + 'static,
    ) -> Self {
        let search = Search::new(simulation, commands);
        Self(Search { layout: Layout::Hosts, nodes: 5, groups: 4, ..search }).faults(Fault::ALL)
    }

    /// Sets the number of hosts.
    ///
    /// # Panics
    /// The number is not between 1 and 1,000.
    #[track_caller]
    pub fn hosts(self, hosts: u64) -> Self {
        Self(Search { nodes: checked_hosts(hosts), ..self.0 })
    }

    /// Sets the number of groups.
    ///
    /// # Panics
    /// The number is zero.
    #[track_caller]
    pub fn groups(self, groups: u64) -> Self {
        assert!(groups > 0, "cannot search without groups; use at least one");
        Self(Search { groups, ..self.0 })
    }

    /// Sets the seeds. Up to seed 100, a higher seed gives a longer run.
    pub fn seeds(self, seeds: impl IntoIterator<Item = u64, IntoIter: 'static>) -> Self {
        Self(self.0.seeds(seeds))
    }

    /// Sets the kinds of faults, of which each seed uses some. No disk is wiped. Groups are always
    /// created, moved and removed, and replicas stopped.
    pub fn faults(self, faults: &[Fault]) -> Self {
        // These kinds concern the root.
        let mut faults = faults.to_vec();
        faults.retain(|fault| !matches!(fault, Fault::Wipe | Fault::Members | Fault::Transfer));
        Self(self.0.faults(&faults))
    }

    /// Runs the search. It takes at least a second, after which each log is executed again.
    ///
    /// # Panics
    /// With the report of the first [`Failure`], and like [`try_run`](Self::try_run).
    #[track_caller]
    pub fn run(self) -> Summary {
        self.0.run()
    }

    /// Runs the search, and returns a failure instead of panicking.
    ///
    /// # Errors
    /// The first failure. Shrinking it takes at most 30 seconds.
    ///
    /// # Panics
    /// The search has no seeds, or a generated command cannot be encoded and decoded.
    #[track_caller]
    pub fn try_run(self) -> Result<Summary, Box<Failure>> {
        self.0.try_run()
    }

    /// Runs one seed. Unlike [`try_run`](Self::try_run), it neither shrinks a failure nor waits for
    /// a second to find a clock.
    ///
    /// # Errors
    /// The explanation of the failure.
    ///
    /// # Panics
    /// A generated command cannot be encoded and decoded.
    pub fn check_seed(&mut self, seed: u64) -> Result<(), String> {
        let (_, result) = self.0.generate(seed, &mut Summary::default());
        result.map(drop).map_err(|finding| finding.to_string())
    }
}
