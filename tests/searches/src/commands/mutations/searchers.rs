//! The harnesses that search for mutations, and the code that each of them runs.

use std::ops::Range;
use std::{env, panic};

use kontiki_driver::App;
use kontiki_driver::sessions::Context;
use kontiki_searches::cuts;
use kontiki_searches::hunt::{Found, Harness, hunt_among, words};
use kontiki_searches::model;
use kontiki_searches::mutations::{self, Mutation};
use kontiki_searches::rot;
use kontiki_testkit::conformance::wal::WalOnSimDisk;
use kontiki_testkit::conformance::{log_store, snapshot_store};
use kontiki_testkit::internal::cluster::partitions::{self, Break};
use kontiki_testkit::internal::cluster::{failovers, faults};
use kontiki_testkit::sim::{self, Faults};
use kontiki_testkit::simulation::Simulation;
use kontiki_testkit::simulation::hosts::HostSearch;

use super::Arguments;

/// A harness, the code that it runs, and how many seeds or states of it are worth the time.
pub(super) struct Searcher {
    pub(super) name: &'static str,
    how: How,
    code: Code,
    most: u64,
}

/// The files that a harness runs: those within some paths, except within others.
#[derive(Clone, Copy)]
struct Code {
    within: Paths,
    except: Paths,
}

/// The beginnings of paths.
type Paths = &'static [&'static str];

#[derive(Clone, Copy)]
enum How {
    /// Seed by seed; a broken rule panics.
    Seeds(fn(u64)),
    /// The model checker, state by state.
    States,
}

const fn seeds(name: &'static str, run: fn(u64), code: Code, most: u64) -> Searcher {
    Searcher { name, how: How::Seeds(run), code, most }
}

const HOSTS: Paths = &[
    "raft-driver/src/host",
    "raft-core/src/raft/sleep.rs",
    "raft-core/src/leader/quiet.rs",
    "raft-storage/src/logs/shared",
    "raft-storage/src/repair/scrub/snapshots.rs",
    "raft-storage/src/repair/shared",
    "raft-storage/src/snapshots/groups.rs",
    "raft-storage/src/wal/groups.rs",
];

const CORE: Code = Code { within: &["raft-core/"], except: HOSTS };
const STORAGE: Code = Code { within: &["raft-storage/"], except: HOSTS };
/// The simulator also runs state machines of the kit, which use the session table.
const ALL: Code = Code {
    within: &["raft-core/", "raft-storage/", "raft-driver/", "values/", "testkit/"],
    except: HOSTS,
};

/// The quick ones first.
pub(super) const SEARCHERS: &[Searcher] = &[
    seeds("storm", storm, CORE, 20_000),
    seeds("partitions", partitions, CORE, 100),
    seeds("failovers", failovers, CORE, 200),
    seeds("rot", rot::befall, STORAGE, 2000),
    seeds("log-store", log_store, STORAGE, 30),
    seeds("snapshot-store", snapshot_store, STORAGE, 1),
    seeds("cuts", cuts, STORAGE, 20),
    seeds("sim", sim, ALL, 1000),
    seeds("hosts", hosts, Code { within: HOSTS, except: &[] }, 1000),
    Searcher { name: "model", how: How::States, code: CORE, most: u64::MAX },
    seeds("engine", engine, Code { within: &[], except: &[] }, 400),
];

/// The largest number of states for each search of the model checker.
const STATES_EACH_MAX: u64 = 300_000;

impl Searcher {
    /// Returns whether the harness may find a mutation. One that names its search is left to that.
    pub(super) fn reaches(&self, Mutation { name, file, .. }: &Mutation) -> bool {
        if mutations::episode(name).is_some() {
            return self.name == "engine";
        }
        if mutations::configuration(name).is_some() {
            return self.name == "model";
        }
        let is_in = |paths: Paths| paths.iter().any(|path| file.starts_with(path));
        is_in(self.code.within) && !is_in(self.code.except)
    }

    /// Returns the number of seeds or states in a whole search.
    pub(super) fn budget(&self, arguments: &Arguments) -> u64 {
        match self.how {
            How::Seeds(_) => self.most.min(arguments.seeds_max),
            How::States => self.most.min(arguments.states_max),
        }
    }

    /// Searches a part of the budget. The model checker cannot resume, so it repeats the earlier parts.
    pub(super) fn search(&self, part: Range<u64>, jobs: u64) -> Option<Found> {
        match self.how {
            How::Seeds(run) => hunt_among(Harness { name: self.name, run }, part, jobs),
            How::States => model(part.end),
        }
    }
}

fn storm(seed: u64) {
    faults::storm(seed, false);
}

fn partitions(seed: u64) {
    let how = if seed.is_multiple_of(2) { Break::BothWays } else { Break::OneWay };
    partitions::survive(seed, how);
}

fn failovers(seed: u64) {
    failovers::replace_leader(seed);
}

fn log_store(seed: u64) {
    let checked = log_store::check(&WalOnSimDisk, seed..seed + 1);
    checked.unwrap_or_else(|violation| panic!("{violation}"));
}

fn snapshot_store(_: u64) {
    let checked = snapshot_store::check(&WalOnSimDisk);
    checked.unwrap_or_else(|violation| panic!("{violation}"));
}

fn cuts(seed: u64) {
    cuts::hunt(seed, 1).unwrap_or_else(|violation| panic!("{violation}"));
}

fn sim(seed: u64) {
    let plan = sim::plan(seed, &Faults::all(), None);
    sim::run(&plan).unwrap_or_else(|violation| panic!("{}", violation.reason));
}

/// Runs the episode of the mutation that is switched on, or all episodes if there is none.
fn engine(seed: u64) {
    use std::process::Command;

    let episode = mutations::episode(&env::var(mutations::VARIABLE).unwrap_or_default());
    let Err(failure) = crate::commands::engine::run_seed(seed, episode) else { return };
    if let Some(episode) = episode {
        // A seed that fails without the mutation too has not found it.
        let mut control = Command::new(env::current_exe().expect("the program has a path"));
        control.args([
            "engine",
            "--episode",
            episode,
            "--seeds",
            "1",
            "--first",
            &seed.to_string(),
        ]);
        if !control.env_remove(mutations::VARIABLE).output().is_ok_and(|run| run.status.success()) {
            return eprintln!("seed {seed} of the episode {episode} fails without a mutation");
        }
    }
    panic!("{}", failure.reason);
}

fn hosts(seed: u64) {
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Sum(u64);

    impl App for Sum {
        type Command = u64;
        type Response = u64;

        fn apply(&mut self, _: &Context, number: u64) -> u64 {
            self.0 += number;
            self.0
        }
    }

    let mut search = HostSearch::new(|| Simulation::new(Sum::default), |dice| dice.below(100));
    search.check_seed(seed).unwrap_or_else(|explanation| panic!("{explanation}"));
}

/// Runs the searches of the model checker one after the other, and counts their states together.
fn model(states_max: u64) -> Option<Found> {
    let mut before = 0;
    let named = mutations::configuration(&env::var(mutations::VARIABLE).unwrap_or_default());
    let mut configurations = model::configurations();
    configurations.retain(|configuration| named.is_none_or(|name| name == configuration.name));
    for configuration in configurations {
        let most = STATES_EACH_MAX.min(states_max.saturating_sub(before));
        if most == 0 {
            return None;
        }
        let checked = panic::catch_unwind(|| configuration.check(most, |_| {}));
        let (states, words) = match checked {
            Ok(Ok(figures)) => {
                before += figures.states;
                continue;
            }
            Ok(Err(violation)) => (violation.states, violation.rule),
            Err(cause) => (1, words(&*cause)),
        };
        return Some(Found { seed: before + states.saturating_sub(1), words });
    }
    None
}
