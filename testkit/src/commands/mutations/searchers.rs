//! The harnesses that search for mutations, and the code that each of them runs.

use std::ops::Range;
use std::panic;

use kontiki_driver::App;
use kontiki_driver::sessions::Context;
use kontiki_testkit::cluster::faults;
use kontiki_testkit::cluster::partitions::{self, Break};
use kontiki_testkit::conformance::wal::WalOnSimDisk;
use kontiki_testkit::conformance::{log_store, snapshot_store};
use kontiki_testkit::hunt::{Found, Harness, hunt_among, words};
use kontiki_testkit::sim::{self, Faults};
use kontiki_testkit::simulation::Simulation;
use kontiki_testkit::simulation::hosts::HostSearch;
use kontiki_testkit::{cuts, model, rot};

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
    within: &'static [Paths],
    except: &'static [Paths],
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
const ENGINE: Paths = &["src/", "raft-grpc/", "raft-driver/src/app/"];
const TABLES: Paths = &["raft-driver/src/tables", "src/database"];
/// The code that only the search of placement runs.
const PLACEMENT: Paths = &["raft-driver/src/host/planner", "src/host/placement", "src/host/backup"];
/// The code that the search of placement shares with others.
#[cfg(feature = "world")]
const CALLS_AND_MOVES: Paths = &[
    "raft-driver/src/app/outside.rs",
    "raft-driver/src/driver/sleep.rs",
    "raft-driver/src/host.rs",
    "raft-grpc/src/peers/calls.rs",
    "raft-grpc/src/peers/peer.rs",
    "raft-grpc/src/services/calls",
    "raft-grpc/src/transport/outside.rs",
    "src/app/querying.rs",
    "src/app/relay.rs",
    "src/engine/replica/snapshots.rs",
    "src/host/remote",
];
#[cfg(feature = "world")]
const BEGINNINGS: Paths = &[
    "raft-grpc/",
    "src/engine/removal.rs",
    "src/host/replicas/admission.rs",
    "src/host/replicas/engine.rs",
    "src/peers/",
    "src/start",
];

#[cfg(feature = "world")]
const GROWTH: Paths = &[
    "raft-grpc/src/protocol/hello.rs",
    "src/host/api/lifecycle.rs",
    "src/host/backup/capturing.rs",
    "src/host/groups/everywhere.rs",
    "src/host/groups/reclaiming.rs",
    "src/host/remote/querying.rs",
    "src/start/auto_join.rs",
    "src/status/",
];

#[cfg(feature = "world")]
const RUNS: Paths = &[
    "raft-core/src/run.rs",
    "raft-driver/src/sessions",
    "raft-storage/src/logs/single/reader.rs",
    "raft-storage/src/repair/single/replay.rs",
    "src/engine/proposing.rs",
    "src/handle/sessions",
    "src/host/remote",
];

#[cfg(feature = "world")]
const STREAMS: Paths = &[
    "raft-core/src/transfer/",
    "raft-driver/src/app/replica/repair.rs",
    "raft-driver/src/driver/streams.rs",
    "raft-driver/src/transfer/",
    "src/app/maintenance/repair.rs",
    "src/engine/replica/streams.rs",
    "src/host/transfer/receiving.rs",
];

const CORE: Code = Code {
    within: &[&["raft-core/"]],
    except: &[HOSTS, &["raft-core/src/run.rs", "raft-core/src/transfer/"]],
};
const STORAGE: Code = Code { within: &[&["raft-storage/"]], except: &[HOSTS] };
/// The simulator also runs state machines of the kit, which use the session table.
const ALL: Code = Code {
    within: &[&["raft-core/", "raft-storage/", "raft-driver/", "testkit/"]],
    except: &[HOSTS, ENGINE, TABLES],
};
/// The search of the engine also has the only restored hosts, real transfers, and steady load.
#[cfg(feature = "world")]
const WORLD: Code = Code {
    within: &[
        ENGINE,
        TABLES,
        &[
            "raft-core/src/follower.rs",
            "raft-core/src/leader.rs",
            "raft-core/src/leader/transfer.rs",
            "raft-core/src/node.rs",
            "raft-core/src/transfer/",
            "raft-driver/src/driver/reports.rs",
            "raft-driver/src/transfer/",
            "raft-storage/src/files/store.rs",
        ],
    ],
    except: &[PLACEMENT],
};

/// The quick ones first.
pub(super) const SEARCHERS: &[Searcher] = &[
    seeds("storm", storm, CORE, 20_000),
    seeds("partitions", partitions, CORE, 100),
    seeds("rot", rot::befall, STORAGE, 2000),
    seeds("log-store", log_store, STORAGE, 30),
    seeds("snapshot-store", snapshot_store, STORAGE, 1),
    seeds("cuts", cuts, STORAGE, 20),
    seeds("sim", sim, ALL, 1000),
    seeds("hosts", hosts, Code { within: &[HOSTS], except: &[PLACEMENT] }, 1000),
    Searcher { name: "model", how: How::States, code: CORE, most: u64::MAX },
    #[cfg(feature = "world")]
    seeds("runs", runs, Code { within: &[RUNS], except: &[] }, 300),
    #[cfg(feature = "world")]
    seeds("growth", growth, Code { within: &[GROWTH], except: &[] }, 40),
    #[cfg(feature = "world")]
    seeds("tables", tables, Code { within: &[TABLES, STREAMS], except: &[] }, 60),
    #[cfg(feature = "world")]
    seeds("beginnings", beginnings, Code { within: &[BEGINNINGS], except: &[] }, 300),
    #[cfg(feature = "world")]
    seeds(
        "placement",
        placement,
        Code { within: &[PLACEMENT, TABLES, CALLS_AND_MOVES], except: &[] },
        200,
    ),
    #[cfg(feature = "world")]
    seeds("engine", engine, WORLD, 500),
];

/// The largest number of states for each search of the model checker.
const STATES_EACH_MAX: u64 = 300_000;

impl Searcher {
    /// Returns whether the harness runs the code in a file.
    pub(super) fn reaches(&self, file: &str) -> bool {
        let is_in = |lists: &[Paths]| lists.concat().iter().any(|path| file.starts_with(path));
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

#[cfg(feature = "world")]
fn engine(seed: u64) {
    crate::commands::engine::run_seed(seed).unwrap_or_else(|failure| panic!("{}", failure.reason));
}

#[cfg(feature = "world")]
fn placement(seed: u64) {
    let run = crate::commands::engine::placed::run_seed(seed);
    run.unwrap_or_else(|failure| panic!("{}", failure.reason));
}

#[cfg(feature = "world")]
fn beginnings(seed: u64) {
    let run = crate::commands::engine::beginnings::run_seed(seed);
    run.unwrap_or_else(|failure| panic!("{}", failure.reason));
}

#[cfg(feature = "world")]
fn growth(seed: u64) {
    let run = crate::commands::engine::growth::run_seed(seed);
    run.unwrap_or_else(|failure| panic!("{}", failure.reason));
}

#[cfg(feature = "world")]
fn runs(seed: u64) {
    let run = crate::commands::engine::runs::run_seed(seed);
    run.unwrap_or_else(|failure| panic!("{}", failure.reason));
}

#[cfg(feature = "world")]
fn tables(seed: u64) {
    let run = crate::commands::engine::tables::run_seed(seed);
    run.unwrap_or_else(|failure| panic!("{}", failure.reason));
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
    for configuration in model::configurations() {
        let most = STATES_EACH_MAX.min(states_max.saturating_sub(before));
        if most == 0 {
            return None;
        }
        let checked = panic::catch_unwind(|| model::check(&configuration.bounds, most));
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
