//! Constructors for Prometheus's data model: gauges, counters, histograms, and a *family*, which is
//! all series of one metric name.
//!
//! There is no registry and no stored metric. Each scrape builds the families anew from values that
//! it has just read, so metrics cost nothing in between. Durations are exported in seconds.

use std::time::Duration;

use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};

/// Returns a gauge without labels.
pub fn gauge(name: &str, help: &str, value: f64) -> MetricFamily {
    family(name, help, MetricType::GAUGE, vec![gauged(value, vec![])])
}

/// Returns a counter without labels.
pub fn counter(name: &str, help: &str, value: f64) -> MetricFamily {
    family(name, help, MetricType::COUNTER, vec![counted(value, vec![])])
}

/// Returns a histogram. `within` contains upper bounds with the number of durations up to them.
pub fn distribution(
    within: &[(Duration, u64)],
    count: u64,
    total: Duration,
    labels: Vec<LabelPair>,
) -> Metric {
    let bucket = |(bound, count): &(Duration, u64)| {
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound.as_secs_f64());
        bucket.set_cumulative_count(*count);
        bucket
    };
    let mut histogram = Histogram::default();
    histogram.set_bucket(within.iter().map(bucket).collect());
    histogram.set_sample_count(count);
    histogram.set_sample_sum(total.as_secs_f64());
    let mut metric = Metric::from_label(labels);
    metric.set_histogram(histogram);
    metric
}

/// Returns one value of a gauge.
pub fn gauged(value: f64, labels: Vec<LabelPair>) -> Metric {
    let mut gauge = Gauge::default();
    gauge.set_value(value);
    let mut metric = Metric::from_label(labels);
    metric.set_gauge(gauge);
    metric
}

/// Returns one value of a counter.
pub fn counted(value: f64, labels: Vec<LabelPair>) -> Metric {
    let mut counter = Counter::default();
    counter.set_value(value);
    let mut metric = Metric::from_label(labels);
    metric.set_counter(counter);
    metric
}

/// Returns a label.
pub fn pair(name: &str, value: &str) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name(name.to_owned());
    pair.set_value(value.to_owned());
    pair
}

/// Returns a family with these values.
pub fn family(name: &str, help: &str, kind: MetricType, metrics: Vec<Metric>) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(kind);
    family.set_metric(metrics);
    family
}
