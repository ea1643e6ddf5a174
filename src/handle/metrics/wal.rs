//! The Prometheus metrics of the built-in write-ahead log: a histogram of the durations of its
//! syncs, and a counter of the bytes written.
//!
//! Both are read from the log's counters on each scrape. A node with a custom log exports neither.

use kontiki_storage::WriteCounts;
use prometheus::proto::{MetricFamily, MetricType};

use super::family::{counter, distribution, family};
use crate::engine::meters::Meters;

pub(super) fn families(meters: &Meters) -> Vec<MetricFamily> {
    meters.log.iter().flat_map(|meter| log(&meter.counts())).collect()
}

fn log(counts: &WriteCounts) -> [MetricFamily; 2] {
    let syncs = distribution(&counts.within, counts.syncs, counts.sync_time, Vec::new());
    [
        family(
            "kontiki_log_sync_duration_seconds",
            "The time that a sync of the log takes.",
            MetricType::HISTOGRAM,
            vec![syncs],
        ),
        counter(
            "kontiki_log_written_bytes_total",
            "The number of bytes written to the log.",
            counts.written_bytes as f64,
        ),
    ]
}
