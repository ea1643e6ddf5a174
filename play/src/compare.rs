//! Compares Bully, Ring and Raft under the same failures.
//!
//! All three begin with N5 as the leader of five nodes. Leaders send heartbeats every 100 ms, a
//! leader counts as lost after 500 ms of silence, and a message takes about 5 ms.

mod bully;
mod network;
mod ring;

use std::fmt::Write;

use kontiki_testkit::trace::Role;
use serde::Serialize;

use crate::film::{Film, Kind, State};
use crate::run::run;
use crate::scene::{Scene, Step};
use network::{Elector, Network};

const START: &str = "nodes=5 seed=1; 20 campaign N5";
const FAILS_AT: f64 = 500.0;
const END: u64 = 3000;
const FAILURES: [(&str, &str); 5] = [
    ("The leader dies", "500 power N5"),
    ("The leader dies and returns", "500 power N5; 1800 restart N5"),
    ("Three of five die", "500 power N5; 500 power N4; 500 power N3"),
    ("A partition, leader in the majority", "500 split N1 N2 | N3 N4 N5; 2400 heal"),
    ("A partition, leader in the minority", "500 split N1 N2 N3 | N4 N5; 2400 heal"),
];

#[derive(Serialize)]
pub struct Comparison {
    failure: &'static str,
    scene: String,
    end: u64,
    /// The times of the steps.
    steps: Vec<u64>,
    results: [Outcome; 3],
}

/// The handling of a failure by one algorithm.
#[derive(Serialize)]
struct Outcome {
    algorithm: &'static str,
    /// The changes of each node's status.
    lanes: Vec<Vec<(f64, Status)>>,
    /// The time and the sender of each message after the failure, without heartbeats.
    messages: Vec<(f64, usize)>,
    /// The intervals in which several nodes believe that they lead.
    overlaps: Vec<(f64, f64)>,
    /// The columns of the table.
    figures: [(&'static str, String); 4],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Status {
    Down,
    Follower,
    /// The node knows no leader.
    Candidate,
    Leader,
}

pub fn all() -> Result<Vec<Comparison>, String> {
    let compare = |(failure, steps)| {
        let text = format!("{START}; {steps}; {END} end");
        let scene: Scene = text.parse()?;
        let results = [
            classic::<bully::Bully>("Bully", &scene),
            classic::<ring::Ring>("Ring", &scene),
            raft(&run(&text)?.film),
        ];
        let steps = scene.steps.iter().map(|(at, _)| *at);
        let steps = steps.filter(|at| (FAILS_AT as u64..END).contains(at)).collect();
        Ok(Comparison { failure, scene: text, end: END, steps, results })
    };
    FAILURES.into_iter().map(compare).collect()
}

pub fn table() -> Result<String, String> {
    let mut table = String::new();
    let mut row = |name: &str, [leaders, after, messages, overlap]: [&str; 4]| {
        let _ = writeln!(table, "{name:<37}{leaders:<10}{after:>18}{messages:>10}{overlap:>13}");
    };
    for Comparison { failure, results, .. } in all()? {
        row(failure, results[0].figures.each_ref().map(|(name, _)| *name));
        for Outcome { algorithm, figures, .. } in &results {
            row(&format!("  {algorithm}"), figures.each_ref().map(|(_, value)| value.as_str()));
        }
    }
    Ok(table)
}

fn classic<E: Elector>(algorithm: &'static str, scene: &Scene) -> Outcome {
    let nodes = scene.nodes;
    let mut network = Network::new((1..=nodes).map(|id| E::new(id, nodes, Some(nodes), 0)));
    for (at, step) in &scene.steps {
        network.run_until(*at);
        if let Step::Fault(action) = step {
            network.perform(action);
        }
    }
    let messages = network.sent.iter().map(|(at, from, _)| (*at as f64, *from as usize - 1));
    Outcome::new(algorithm, network.lanes.clone(), messages)
}

fn raft(film: &Film) -> Outcome {
    let status = |state: &State| match (state.role, state.leader) {
        (None, _) => Status::Down,
        (Some(Role::Leader), _) => Status::Leader,
        (Some(_), Some(_)) => Status::Follower,
        (Some(_), None) => Status::Candidate,
    };
    let lane = |states: &Vec<State>| {
        let mut lane: Vec<_> = states.iter().map(|state| (state.at, status(state))).collect();
        lane.dedup_by_key(|(_, status)| *status);
        lane
    };
    let messages = film.flights.iter().filter(|flight| flight.kind != Kind::Heartbeat);
    let lanes = film.states.iter().map(lane).collect();
    Outcome::new("Raft", lanes, messages.map(|it| (it.sent, it.from)))
}

impl Outcome {
    fn new(
        algorithm: &'static str,
        lanes: Vec<Vec<(f64, Status)>>,
        messages: impl Iterator<Item = (f64, usize)>,
    ) -> Self {
        let messages: Vec<_> = messages.filter(|(at, _)| *at >= FAILS_AT).collect();
        let leaders = |at: f64| -> Vec<String> {
            let statuses = lanes.iter().map(|lane| lane.iter().rfind(|it| it.0 <= at));
            let leading =
                (1..).zip(statuses).filter(|it| matches!(it.1, Some((_, Status::Leader))));
            leading.map(|(id, _)| format!("N{id}")).collect()
        };
        let mut times: Vec<f64> = lanes.iter().flatten().map(|(at, _)| *at).collect();
        times.push(END as f64);
        times.sort_by(f64::total_cmp);
        let intervals = times.windows(2).map(|pair| (pair[0], pair[1]));
        let overlaps: Vec<_> = intervals.filter(|(from, _)| leaders(*from).len() > 1).collect();
        let elections =
            lanes.iter().flatten().filter(|it| it.0 > FAILS_AT && it.1 == Status::Leader);
        let elected = elections.map(|(at, _)| at - FAILS_AT).min_by(f64::total_cmp);
        let overlap = overlaps.iter().map(|(from, to)| to - from).reduce(|sum, it| sum + it);
        let duration = |ms: Option<f64>| ms.map_or("never".into(), |ms| format!("{ms:.0} ms"));
        let last = Some(leaders(END as f64).join(" ")).filter(|names| !names.is_empty());
        let figures = [
            ("ends with", last.unwrap_or_else(|| "no leader".into())),
            ("new leader after", duration(elected)),
            ("messages", messages.len().to_string()),
            ("two leaders", duration(overlap)),
        ];
        Self { algorithm, lanes, messages, overlaps, figures }
    }
}
