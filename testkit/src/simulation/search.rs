//! The random search: each seed generates a script, and the first one that fails is shrunk.

mod generate;
mod hosts;
mod script;
mod shrink;

use std::any::type_name;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use super::diagram::{self, Diagram};
use super::finding::Finding;
use super::model::SharedModel;
use super::release::Release;
use super::service::Command;
use super::wall_clock::Stopwatch;
use super::world::{Factory, panicked, replay};
use super::{Dice, Fault, Service, Simulation};
use crate::panics;
use crate::sim::{Faults, Layout};
pub use hosts::HostSearch;
use script::Script;

const SEEDS: std::ops::RangeInclusive<u64> = 1..=40;

/// A search for commands and faults under which a service fails the
/// [checks](super#what-is-checked).
#[must_use]
pub struct Search {
    /// The first release, and the next one if the search crosses an upgrade.
    releases: Vec<Source>,
    layout: Layout,
    nodes: u64,
    /// The number of groups on hosts.
    groups: u64,
    faults: Faults,
    seeds: Box<dyn Iterator<Item = u64>>,
}

/// A release, and its commands.
struct Source {
    make: Factory,
    commands: Commands,
    /// The paths of the function that returns the simulation, and of its service.
    function: &'static str,
    service: &'static str,
}

type Commands = Box<dyn FnMut(&mut Dice) -> Result<Command, String>>;

/// The extent of a search that has found nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of seeds.
    pub runs: u64,
    /// The number of commands that were executed and answered.
    pub commands: u64,
    /// The number of faults, repairs and restarts.
    pub faults: u64,
    /// The number of runs in which the upgrade was completed.
    pub upgrades: u64,
    /// The virtual time of all runs.
    pub time: Duration,
    /// The fields that differ from their own round trip, so that neither the search nor the replicas compare
    /// them. Each text names the field and the remedy.
    pub uncompared: BTreeSet<String>,
}

/// A failure that a search has found and shrunk. It displays as the whole report.
#[derive(Clone)]
pub struct Failure {
    seed: u64,
    /// The number of steps before and after the shrinking.
    steps: [usize; 2],
    /// The shrinking was ended by its time limit.
    is_late: bool,
    explanation: String,
    script: String,
    diagram: Option<PathBuf>,
    diagram_line: String,
}

impl Search {
    /// Creates a search with 40 seeds and all kinds of faults.
    ///
    /// `simulation` should be a function of a module, because the script of a failure calls it. `commands`
    /// must take all its randomness from the dice.
    pub fn new<S: Service, F: Fn() -> Simulation<S> + 'static>(
        simulation: F,
        commands: impl FnMut(&mut Dice) -> S::Command + 'static,
    ) -> Self {
        let nodes = simulation().nodes;
        let releases = vec![Source::new(simulation, commands)];
        Self {
            releases,
            layout: Layout::Nodes,
            nodes,
            groups: 0,
            faults: Faults::all(),
            seeds: Box::new(SEEDS),
        }
    }

    /// Sets the seeds. Up to seed 100, a higher seed gives a longer run.
    pub fn seeds(self, seeds: impl IntoIterator<Item = u64, IntoIter: 'static>) -> Self {
        Self { seeds: Box::new(seeds.into_iter()), ..self }
    }

    /// Sets the kinds of faults, of which each seed uses some. Snapshots are always taken.
    pub fn faults(self, faults: &[Fault]) -> Self {
        Self { faults: Faults::of(faults), ..self }
    }

    /// Searches across the upgrade to the next release.
    ///
    /// Nodes are upgraded and rolled back at random. Once all run the next release, its version is
    /// activated, and all commands come from `commands`. If it raises the version, upgraded nodes get
    /// some of those before, and [`App::version_of`](kontiki_driver::App::version_of) must hold back
    /// the ones that prevent a rollback.
    ///
    /// An upgraded node encodes the commands of the first release with its own types. The search fails if
    /// another node cannot read the result, as when a new field has a default that is not empty.
    ///
    /// # Panics
    /// The search has an upgrade already, or the next release has a lower version.
    #[track_caller]
    pub fn upgrade<S: Service, F: Fn() -> Simulation<S> + 'static>(
        mut self,
        simulation: F,
        commands: impl FnMut(&mut Dice) -> S::Command + 'static,
    ) -> Self {
        assert!(self.releases.len() == 1, "a search crosses one upgrade; use another for the next");
        let Release { kind, version, .. } = (self.releases[0].make)().0;
        assert!(
            S::RELEASE >= version,
            "cannot upgrade from version {version} to {}; begin the search with the older release",
            S::RELEASE
        );
        assert!(
            S::KIND == kind,
            "the releases are different kinds of service; use one constructor"
        );
        self.releases.push(Source::new(simulation, commands));
        self
    }

    /// Runs the search. It takes at least a second, after which each log is executed again.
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
        // A clock in seconds shows only in a replay that begins a second after the run.
        let mut finished = VecDeque::<(Stopwatch, Vec<SharedModel>, Script)>::new();
        loop {
            let seed = self.seeds.next();
            while let Some((ended, models, script)) =
                finished.pop_front_if(|(ended, ..)| seed.is_none() || ended.has_ticked())
            {
                ended.wait_for_tick();
                let replayed = panics::catch(|| replay(&models));
                if let Err(finding) = replayed.unwrap_or_else(|_| Err(panicked())) {
                    return Err(self.report(script, finding));
                }
            }
            let Some(seed) = seed else { break };
            match self.generate(seed, &mut summary) {
                (script, Ok(models)) => finished.push_back((Stopwatch::start(), models, script)),
                (script, Err(finding)) => return Err(self.report(script, finding)),
            }
        }
        assert!(summary.runs > 0, "the search has no seeds; pass a range such as 1..=40");
        Ok(summary)
    }

    fn report(&self, script: Script, finding: Finding) -> Box<Failure> {
        let found_steps = script.steps.len() + 1;
        let (script, finding, is_late) = self.shrink(script, finding);
        let explanation = finding.to_string();
        let written = (self.layout == Layout::Nodes).then(|| {
            let diagram = Diagram::default();
            // Ignore the result: a failure that depends on chance may not repeat.
            let _ = self.replay(&script, Some(diagram.clone()));
            diagram.write(script.seed, Some(explanation.clone()))
        });
        Box::new(Failure {
            seed: script.seed,
            steps: [found_steps.max(script.steps.len()), script.steps.len()],
            is_late,
            explanation,
            script: self.source_of(&script),
            diagram_line: written.as_ref().map(diagram::describe).unwrap_or_default(),
            diagram: written.and_then(Result::ok),
        })
    }
}

impl Source {
    fn new<S: Service, F: Fn() -> Simulation<S> + 'static>(
        simulation: F,
        mut commands: impl FnMut(&mut Dice) -> S::Command + 'static,
    ) -> Self {
        Self {
            make: Rc::new(move || simulation().into_release()),
            commands: Box::new(move |dice| S::encode(&commands(dice))),
            function: type_name::<F>(),
            service: type_name::<S>(),
        }
    }
}

impl Failure {
    /// Returns the seed that has failed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the number of steps in the script, with its last assertions.
    pub fn steps(&self) -> usize {
        self.steps[1]
    }

    /// Returns the description of the failure, and its likely cause.
    pub fn explanation(&self) -> &str {
        &self.explanation
    }

    /// Returns the source code of a test that fails in this way. It calls the function that
    /// returns the simulation.
    pub fn script(&self) -> &str {
        &self.script
    }

    /// Returns the page that shows the messages and roles during the script, if it was written.
    pub fn diagram(&self) -> Option<&Path> {
        self.diagram.as_deref()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed, steps: [found, shrunk], is_late, explanation, script, diagram_line, ..
        } = self;
        write!(f, "{explanation}\n\nseed {seed}, shrunk from {found} steps to {shrunk}")?;
        if *is_late {
            f.write_str(" when the time ran out; `--release` or other seeds may give fewer")?;
        }
        write!(f, ":\n\n{script}\n{diagram_line}")
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, commands, faults, upgrades, time, uncompared } = self;
        let seconds = time.as_secs();
        write!(f, "{runs} runs with {commands} commands and {faults} faults")?;
        write!(f, " in {seconds} virtual seconds")?;
        if *upgrades > 0 {
            write!(f, "; {upgrades} completed the upgrade")?;
        }
        uncompared.iter().try_for_each(|field| write!(f, "\n{field}"))
    }
}

/// Returns a generator of commands that draws them from a strategy of proptest.
///
/// The search shrinks the list of steps, and not the values in a command.
///
/// # Panics
/// The generator panics if the strategy rejects too many values.
#[cfg(feature = "proptest")]
pub fn strategy<T: proptest::strategy::Strategy>(strategy: T) -> impl FnMut(&mut Dice) -> T::Value {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

    let config = Config { failure_persistence: None, ..Config::default() };
    move |dice| {
        let seed = [dice.any().to_le_bytes(), dice.any().to_le_bytes()];
        let rng = TestRng::from_seed(RngAlgorithm::XorShift, seed.as_flattened());
        match strategy.new_tree(&mut TestRunner::new_with_rng(config.clone(), rng)) {
            Ok(tree) => tree.current(),
            Err(reason) => panic!("the strategy gives no command: {reason}; filter less"),
        }
    }
}
