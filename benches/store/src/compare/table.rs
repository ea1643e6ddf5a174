//! Formats the comparison as a Markdown table, with a column for each system.

use std::iter::once;

use super::failover::{Gap, OUTAGES};
use super::{Measured, cases};
use crate::system::Outage;
use kontiki_server::cli::{Align, Table};

pub(super) fn markdown(results: &[Measured]) -> String {
    let versions = results.iter().map(|result| (&*result.version, Align::Right));
    let mut table = Table::new(once(("", Align::Left)).chain(versions));
    let mut row = |name: String, cell: &dyn Fn(&Measured) -> String| {
        table.row(once(name).chain(results.iter().map(cell)));
    };
    let megabytes = |bytes: u64| format!("{:.0}", bytes as f64 / 1e6);
    for (at, case) in cases().iter().enumerate() {
        let clients = match case.clients {
            1 => "1 client".to_owned(),
            clients => format!("{clients} clients"),
        };
        let name = format!("{}, {clients}", case.name);
        row(format!("{name}: op/s"), &|result| {
            let report = &result.reports[at];
            let errors = if report.errors.is_empty() { "" } else { " (errors)" };
            format!("{:.0}{errors}", report.throughput)
        });
        row(format!("{name}: p50 / p99, µs"), &|result| {
            let latency = result.reports[at].latency_ms;
            format!("{:.0} / {:.0}", latency.p50 * 1e3, latency.p99 * 1e3)
        });
        row(format!("{name}: CPU of all nodes, µs/op"), &|result| {
            format!("{:.0}", result.reports[at].cpu_us)
        });
        row(format!("{name}: memory of a node, MB"), &|result| megabytes(result.rss_of_cases[at]));
    }
    for outage in OUTAGES {
        let event = match outage {
            Outage::Killed => "is killed",
            Outage::Terminated => "shuts down",
            Outage::Frozen => "freezes",
        };
        let cell = |result: &Measured, time: fn(&Gap) -> f64| {
            let gaps = result.gaps.iter().filter(|gap| gap.outage == outage);
            median_and_max(gaps.map(time).collect())
        };
        let name = |writers| format!("leader {event}, {writers}: median / longest gap, ms");
        row(name("fixed rate"), &|result| cell(result, |gap| gap.fixed_rate_ms));
        row(name("sequential"), &|result| cell(result, |gap| gap.sequential_ms));
    }
    row("memory of a node at rest, MB".to_owned(), &|result| megabytes(result.rss_at_rest));
    row("memory of a node after the load, MB".to_owned(), &|result| megabytes(result.rss_after));
    table.markdown()
}

fn median_and_max(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    values
        .last()
        .map_or("–".to_owned(), |max| format!("{:.0} / {max:.0}", values[values.len() / 2]))
}
