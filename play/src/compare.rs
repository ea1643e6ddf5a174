//! Compares Bully, Ring and Raft under the same failures.
//!
//! All three begin with N5 as the leader of five nodes. Leaders send heartbeats every 100 ms, a
//! leader counts as lost after 500 ms of silence, and a message takes about 5 ms.

mod bully;
mod network;
mod ring;
#[cfg(test)]
mod tests;

use std::fmt::Write;

use kontiki_testkit::trace::Role;
use serde::Serialize;

use crate::film::Film;
use crate::run::{Run, run};
use crate::scene::{Scene, Step};
use network::{Elector, Network};

const START: &str = "nodes=5 seed=1; 20 campaign N5";
const FAILS_AT: f64 = 500.0;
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
    results: [Outcome; 3],
}

/// The handling of a failure by one algorithm.
#[derive(Serialize)]
struct Outcome {
    algorithm: &'static str,
    /// The run, with the messages after the failure, and without heartbeats.
    film: Film,
    /// The intervals in which several nodes believe that they lead.
    overlaps: Vec<(f64, f64)>,
    /// The columns of the table.
    figures: [(&'static str, String); 4],
    /// The number of messages of each kind, in the order in which the kinds first occur.
    kinds: String,
}

pub fn all() -> Result<Vec<Comparison>, String> {
    let compare = |(failure, steps)| {
        let Run { scene, film, .. } = run(&format!("{START}; {steps}; 3000 end"))?;
        let results = [
            Outcome::of("Bully", classic::<bully::Bully>(&scene)),
            Outcome::of("Ring", classic::<ring::Ring>(&scene)),
            Outcome::of("Raft", film),
        ];
        Ok(Comparison { failure, scene: scene.text, results })
    };
    FAILURES.into_iter().map(compare).collect()
}

pub fn table() -> Result<String, String> {
    let mut table = String::new();
    let mut row = |name: &str, [leaders, after, messages, overlap]: [&str; 4], kinds: &str| {
        let figures = format!("{leaders:<10}{after:>18}{overlap:>13}{messages:>10}");
        let _ = writeln!(table, "{name:<37}{figures}  {kinds}");
    };
    for Comparison { failure, results, .. } in all()? {
        row(failure, results[0].figures.each_ref().map(|(name, _)| *name), "by kind");
        for Outcome { algorithm, figures, kinds, .. } in &results {
            let values = figures.each_ref().map(|(_, value)| value.as_str());
            row(&format!("  {algorithm}"), values, kinds);
        }
    }
    Ok(table)
}

fn classic<E: Elector>(scene: &Scene) -> Film {
    let nodes = scene.nodes;
    let mut network = Network::new(nodes, |id| E::new(id, nodes, Some(nodes), 0));
    for (at, step) in &scene.steps {
        network.run_until(*at);
        if let Step::Fault(action) = step {
            network.perform(action);
        }
    }
    network.film
}

impl Outcome {
    fn of(algorithm: &'static str, mut film: Film) -> Self {
        film.faults.retain(|faults| faults.at >= FAILS_AT);
        film.flights.retain(|flight| flight.sent >= FAILS_AT && flight.kind != "heartbeat");
        let mut times: Vec<f64> = film.states.iter().flatten().map(|state| state.at).collect();
        times.push(film.end);
        times.sort_by(f64::total_cmp);
        let intervals = times.windows(2).map(|pair| (pair[0], pair[1]));
        let overlaps: Vec<_> = intervals.filter(|it| film.leaders(it.0).len() > 1).collect();
        let overlap = overlaps.iter().map(|(from, to)| to - from).reduce(|sum, it| sum + it);
        let elected = film.first(FAILS_AT, |state| state.role == Some(Role::Leader));
        let last: Vec<_> = film.leaders(film.end).iter().map(|it| &*film.names[*it]).collect();
        let after = match elected {
            Some((_, state)) => format!("{:.0} ms", state.at - FAILS_AT),
            None => if last.is_empty() { "never" } else { "not needed" }.into(),
        };
        let figures = [
            ("ends with", if last.is_empty() { "no leader".into() } else { last.join(" ") }),
            ("new leader after", after),
            ("messages", film.flights.len().to_string()),
            ("two leaders", overlap.map_or("never".into(), |ms| format!("{ms:.0} ms"))),
        ];
        Self { algorithm, kinds: count_kinds(&film), film, overlaps, figures }
    }
}

fn count_kinds(film: &Film) -> String {
    let mut counts: Vec<(&str, usize)> = Vec::new();
    for flight in &film.flights {
        match counts.iter_mut().find(|(kind, _)| *kind == flight.kind) {
            Some((_, count)) => *count += 1,
            None => counts.push((flight.kind, 1)),
        }
    }
    counts.iter().map(|(kind, count)| format!("{count} {kind}")).collect::<Vec<_>>().join(", ")
}
