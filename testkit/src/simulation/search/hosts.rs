//! The random search over hosts. A failure is shrunk to a script for [`Hosts`](crate::simulation::hosts::Hosts).

mod generate;
mod script;

use std::rc::Rc;
use std::time::Duration;

use super::shrink::TIME_MAX;
use super::{Commands, Failure, SEEDS, Source, Summary};
use crate::sim::hosts::Setup;
use crate::sim::{Faults, remove_ranges};
use crate::simulation::finding::Finding;
use crate::simulation::hosts::{Factory, World, checked_hosts, default_setup, varied};
use crate::simulation::wall_clock::Stopwatch;
use crate::simulation::{Dice, Fault, Service, Simulation};
use script::Step;

/// A search for commands, creations, moves and faults under which a service on hosts fails the
/// [checks](crate::simulation#what-is-checked), or its groups do not
/// [converge](crate::simulation::hosts::Hosts::assert_converged).
#[must_use]
pub struct HostSearch {
    factory: Factory,
    commands: Commands,
    /// The function that returns the simulation, as a script names it.
    function: String,
    hosts: u64,
    groups: u64,
    faults: Faults,
    seeds: Box<dyn Iterator<Item = u64>>,
}

impl HostSearch {
    /// Creates a search with five hosts, four groups, 40 seeds and all kinds of faults.
    ///
    /// `simulation` should be a function of a module, because the script of a failure calls it.
    /// `commands` must take all its randomness from the dice.
    pub fn new<S: Service, F: Fn() -> Simulation<S> + 'static>(
        simulation: F,
        commands: impl FnMut(&mut Dice) -> S::Command + 'static,
    ) -> Self {
        let source = Source::new(simulation, commands);
        Self {
            function: source.function_or("simulation"),
            factory: source.make.into(),
            commands: source.commands,
            hosts: 5,
            groups: 4,
            faults: faults_of_hosts(Fault::ALL),
            seeds: Box::new(SEEDS),
        }
    }

    /// Sets the number of hosts.
    ///
    /// # Panics
    /// The number is not between 1 and 1,000.
    #[track_caller]
    pub fn hosts(self, hosts: u64) -> Self {
        Self { hosts: checked_hosts(hosts), ..self }
    }

    /// Sets the number of groups.
    ///
    /// # Panics
    /// The number is zero.
    #[track_caller]
    pub fn groups(self, groups: u64) -> Self {
        assert!(groups > 0, "cannot search without groups; use at least one");
        Self { groups, ..self }
    }

    /// Sets the seeds. Up to seed 100, a higher seed gives a longer run.
    pub fn seeds(self, seeds: impl IntoIterator<Item = u64, IntoIter: 'static>) -> Self {
        Self { seeds: Box::new(seeds.into_iter()), ..self }
    }

    /// Sets the kinds of faults, of which each seed uses some. No disk is wiped. Groups are always
    /// created, moved and removed, and replicas stopped.
    pub fn faults(self, faults: &[Fault]) -> Self {
        Self { faults: faults_of_hosts(faults), ..self }
    }

    /// Runs the search.
    ///
    /// # Panics
    /// With the report of the first [`Failure`], and like [`try_run`](Self::try_run).
    #[track_caller]
    pub fn run(self) -> Summary {
        match self.try_run() {
            Ok(summary) => summary,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Runs the search, and returns a failure instead of panicking.
    ///
    /// # Errors
    /// The first failure. Shrinking it takes at most 30 seconds.
    ///
    /// # Panics
    /// The search has no seeds, or a generated command cannot be encoded and decoded.
    #[track_caller]
    pub fn try_run(mut self) -> Result<Summary, Box<Failure>> {
        let mut summary = Summary::default();
        while let Some(seed) = self.seeds.next() {
            if let (steps, Err(finding)) = self.generate(seed, &mut summary) {
                return Err(self.report(seed, steps, finding));
            }
        }
        assert!(summary.runs > 0, "the search has no seeds; pass a range such as 1..=40");
        Ok(summary)
    }

    /// Runs one seed, and returns the explanation of its failure without shrinking it.
    #[doc(hidden)]
    pub fn check_seed(&mut self, seed: u64) -> Result<(), String> {
        self.generate(seed, &mut Summary::default()).1.map_err(|finding| finding.to_string())
    }

    fn start(&self, seed: u64) -> World {
        let setup = Setup { hosts: self.hosts, seed, ..default_setup() };
        World::start(Rc::clone(&self.factory), varied(setup))
    }

    /// Removes steps while the script fails in the same way. The last step stays.
    fn report(&self, seed: u64, mut steps: Vec<Step>, mut finding: Finding) -> Box<Failure> {
        let (found_steps, began) = (steps.len(), Stopwatch::start());
        loop {
            let before = steps.len();
            remove_ranges(before - 1, |range| {
                let fewer = [&steps[..range.start], &steps[range.end..]].concat();
                let is_same = |other: &Finding| other.kind == finding.kind;
                let other = (began.elapsed() < TIME_MAX).then(|| self.replay(seed, &fewer));
                let Some(other) = other.and_then(Result::err).filter(is_same) else { return false };
                steps = fewer;
                finding = other;
                true
            });
            if steps.len() == before {
                break;
            }
        }
        Box::new(Failure {
            seed,
            steps: [found_steps, steps.len()],
            is_late: began.elapsed() > TIME_MAX,
            explanation: finding.to_string(),
            script: self.source_of(seed, &steps),
            diagram: None,
            diagram_line: String::new(),
        })
    }

    fn replay(&self, seed: u64, steps: &[Step]) -> Result<(), Finding> {
        let mut world = self.start(seed);
        steps.iter().try_for_each(|step| step.clone().perform(&mut world))
    }
}

/// Leaves out the faults that concern the root.
fn faults_of_hosts(faults: &[Fault]) -> Faults {
    let mut faults = faults.to_vec();
    faults.retain(|fault| !matches!(fault, Fault::Wipe | Fault::Members | Fault::Transfer));
    Faults::of(&faults)
}

fn virtual_time(world: &World) -> Duration {
    Duration::from_nanos(world.cluster.now().0)
}
