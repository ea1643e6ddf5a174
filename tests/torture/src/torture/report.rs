//! The report of a run: injected faults, requests and findings.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::ValueEnum;
use kontiki_testkit::trace::Figures;
use serde_json::{Value, json};

use super::schedule::Kind;
use super::{Length, Options};
use crate::workload::Counts;
use crate::workload::record::Audit;
use kontiki_server::cli::{Align, Table};

/// The statistics of one kind of fault.
#[derive(Clone, Debug, Default)]
struct Row {
    times: u64,
    words: BTreeMap<&'static str, u64>,
    longest_gap: Duration,
    note: Option<String>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    seed: u64,
    clients: usize,
    asked: Length,
    rows: BTreeMap<Kind, Row>,
    pub(crate) took: Duration,
    pub(crate) counts: Counts,
    pub(crate) terms: u64,
    /// The number of equal replicas, their revision and their hash.
    pub(crate) replicas: Option<(usize, i64, u32)>,
    /// Statistics of the checked traces.
    pub(crate) traced: Option<Figures>,
    audits: u64,
    keys: u64,
    calls: u64,
    once: u64,
    /// The violations found.
    pub(crate) found: Vec<String>,
}

impl Report {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            seed: options.seed,
            clients: options.clients,
            asked: options.length,
            rows: options.kinds.iter().map(|kind| (*kind, Row::default())).collect(),
            took: Duration::ZERO,
            counts: Counts::default(),
            terms: 0,
            replicas: None,
            traced: None,
            audits: 0,
            keys: 0,
            calls: 0,
            once: 0,
            found: Vec::new(),
        }
    }

    /// Counts one fault and its outcome. Returns a line for the progress output.
    pub(crate) fn count(&mut self, kind: Kind, words: &[(&'static str, u64)]) -> String {
        let row = self.rows.entry(kind).or_default();
        row.times += 1;
        for (word, count) in words {
            *row.words.entry(word).or_default() += count;
        }
        let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
        format!("{}: {}", name(kind), words.join(", "))
    }

    pub(crate) fn times(&self, kind: Kind) -> u64 {
        self.rows.get(&kind).map_or(0, |row| row.times)
    }

    pub(crate) fn note_gap(&mut self, kind: Kind, gap: Duration) {
        let row = self.rows.entry(kind).or_default();
        row.longest_gap = row.longest_gap.max(gap);
    }

    pub(crate) fn skip(&mut self, kind: Kind, reason: &str) {
        self.rows.entry(kind).or_default().note = Some(format!("skipped: {reason}"));
    }

    pub(crate) fn note_no_small_disk(&mut self, reason: &str) {
        let note = format!("writes fail, but no disk is filled: {reason}");
        self.rows.entry(Kind::Disk).or_default().note = Some(note);
    }

    pub(crate) fn add(&mut self, audit: Audit) {
        self.audits += 1;
        self.keys += audit.checked.keys as u64;
        self.calls += audit.checked.calls as u64;
        self.once += audit.once as u64;
        self.found.extend(audit.found);
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.found.is_empty()
    }

    /// Returns the report as a table.
    pub(crate) fn table(&self) -> String {
        let mut table = Table::new([
            ("FAULT OR RESULT", Align::Left),
            ("COUNT", Align::Right),
            ("DETAILS", Align::Left),
            ("LONGEST WRITE GAP", Align::Right),
        ]);
        for (kind, row) in &self.rows {
            let gap = match row.times {
                0 => String::new(),
                _ => format!("{:.1} s", row.longest_gap.as_secs_f64()),
            };
            table.row([name(*kind), row.times.to_string(), row.outcome(), gap]);
        }
        for (what, times, outcome) in self.results() {
            table.row([what.to_owned(), times.to_string(), outcome, String::new()]);
        }
        table.boxed()
    }

    /// Returns the rows for requests, checks and replicas.
    fn results(&self) -> Vec<(&'static str, u64, String)> {
        let Counts { reads, writes, unknown, refused, not_sent } = self.counts;
        let open = "may have been executed".to_owned();
        let (nodes, held) = match self.replicas {
            Some((nodes, revision, hash)) => {
                (nodes as u64, format!("hash {hash:08x} at revision {revision} on all"))
            }
            None => (0, "not compared".to_owned()),
        };
        let traced = self.traced.unwrap_or_default();
        let Figures { elections, applied, installed, .. } = traced;
        let traced_words = match self.traced {
            Some(_) => {
                format!("{elections} elections, {applied} entries applied, {installed} snapshots")
            }
            None => "not fully checked".to_owned(),
        };
        let held = if self.has_passed() { held + ", also after a final kill -9" } else { held };
        vec![
            ("reads answered", reads, format!("by {} clients", self.clients)),
            ("writes answered", writes, format!("{} keys written exactly once", self.once)),
            ("unknown outcome", unknown, open),
            ("not executed", refused + not_sent, format!("{refused} rejected by the server")),
            ("keys checked", self.keys, format!("{} calls, {} audits", self.calls, self.audits)),
            ("terms", self.terms, format!("in {:.0} s", self.took.as_secs_f64())),
            ("equal replicas", nodes, held),
            ("trace records", traced.records, traced_words),
            ("violations found", self.found.len() as u64, self.verdict()),
        ]
    }

    fn verdict(&self) -> String {
        if self.has_passed() {
            "nothing acknowledged was lost; every key linearizable".to_owned()
        } else {
            format!("see below; seed {}", self.seed)
        }
    }

    /// Returns the findings with the seed.
    pub(crate) fn complaint(&self) -> String {
        format!("seed {}:\n{}", self.seed, self.found.join("\n"))
    }

    /// Returns the report as JSON.
    pub(crate) fn json(&self) -> Value {
        let faults: BTreeMap<String, Value> = self.rows.iter().map(row_json).collect();
        let Counts { reads, writes, unknown, refused, not_sent } = self.counts;
        let replicas = self.replicas.map(|(nodes, revision, hash)| {
            json!({ "nodes": nodes, "revision": revision, "hash": format!("{hash:08x}") })
        });
        let asked = match self.asked {
            Length::Time(length) => json!({ "seconds": length.as_secs_f64() }),
            Length::Kills(count) => json!({ "cycles": count }),
        };
        json!({
            "seed": self.seed,
            "asked": asked,
            "took_seconds": self.took.as_secs_f64(),
            "faults": faults,
            "requests": {
                "reads": reads, "writes": writes, "unknown": unknown,
                "refused": refused, "not_sent": not_sent,
            },
            "checked": { "keys": self.keys, "calls": self.calls, "once": self.once },
            "terms": self.terms,
            "traced": self.traced.map(|it| json!({ "records": it.records, "missing": it.missing })),
            "replicas": replicas,
            "found": self.found,
        })
    }
}

impl Row {
    fn outcome(&self) -> String {
        let words = self.words.iter().map(|(word, count)| format!("{word} ×{count}"));
        words.chain(self.note.clone()).collect::<Vec<_>>().join(", ")
    }
}

fn row_json((kind, row): (&Kind, &Row)) -> (String, Value) {
    let value = json!({
        "times": row.times,
        "outcomes": row.words,
        "longest_gap_ms": row.longest_gap.as_millis() as u64,
        "note": row.note,
    });
    (name(*kind), value)
}

/// Returns the name used on the command line.
fn name(kind: Kind) -> String {
    kind.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        let options = Options {
            seed: 7,
            length: Length::Kills(1),
            nodes: 3,
            clients: 2,
            kinds: vec![Kind::Kill, Kind::Partition],
            snapshot_count: 100,
            dir: "/nowhere".into(),
            histories: None,
        };
        let mut report = Report::new(&options);
        report.count(Kind::Kill, &[("processes", 2), ("a majority at once", 1)]);
        report.skip(Kind::Partition, "no proxies");
        report
    }

    #[test]
    fn the_table_has_injected_and_skipped_faults() {
        let table = report().table();
        for expected in [
            "a majority at once ×1, processes ×2",
            "skipped: no proxies",
            "nothing acknowledged was lost",
        ] {
            assert!(table.contains(expected), "{expected}\n{table}");
        }
    }

    #[test]
    fn a_finding_is_reported_with_the_seed() {
        let mut report = report();
        let found = vec!["t/0/once/1.1 = 9 was acknowledged but is lost".to_owned()];
        report.add(Audit { found, ..Audit::default() });
        assert!(!report.has_passed());
        assert!(!report.table().contains("nothing acknowledged was lost"), "{}", report.table());
        assert!(report.complaint().contains("seed 7") && report.complaint().contains("is lost"));
        assert_eq!(report.json()["found"][0], report.found[0]);
    }
}
