//! The samples of all rounds, their medians, and the format of numbers.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::Sample;
use crate::plan::Workload;
use crate::systems::System;

/// One of the figures in a sample.
pub type Figure = fn(&Sample) -> f64;

pub const THROUGHPUT: Figure = |sample| sample.calls_per_second;
pub const P50: Figure = |sample| sample.p50_micros;
pub const P99: Figure = |sample| sample.p99_micros;

/// The sample of each round, or `None` for a run that failed.
#[derive(Default)]
pub struct Results(BTreeMap<(Workload, System), Vec<Option<Sample>>>);

impl Results {
    pub fn add(&mut self, workload: Workload, system: System, sample: Option<Sample>) {
        self.0.entry((workload, system)).or_default().push(sample);
    }

    /// Returns the workloads that have run and pass `filter`, in the order of the tables.
    pub fn workloads(&self, filter: impl Fn(&Workload) -> bool) -> BTreeSet<Workload> {
        self.0.keys().map(|(workload, _)| *workload).filter(filter).collect()
    }

    pub fn rounds(&self, workload: Workload, system: System) -> &[Option<Sample>] {
        self.0.get(&(workload, system)).map_or(&[], Vec::as_slice)
    }

    /// Returns the median of the rounds, or `None` if there were none, or if one has failed.
    pub fn median(&self, workload: Workload, system: System, figure: Figure) -> Option<f64> {
        let values = self.rounds(workload, system).iter().map(|it| it.as_ref().map(figure));
        let mut values = values.collect::<Option<Vec<_>>>()?;
        values.sort_by(f64::total_cmp);
        let upper = values.get(values.len() / 2)?;
        Some(upper.midpoint(values[(values.len() - 1) / 2]))
    }

    /// Returns the median as the text of a cell.
    pub fn cell(&self, workload: Workload, system: System, figure: Figure) -> String {
        match self.median(workload, system, figure) {
            Some(value) => number(value),
            None if self.rounds(workload, system).is_empty() => "–".into(),
            None => "failed".into(),
        }
    }
}

/// Formats a measured value with three significant digits, and at most two decimals.
pub fn number(value: f64) -> String {
    match value {
        0.0 => "0".into(),
        ..9.995 => format!("{value:.2}"),
        ..99.95 => format!("{value:.1}"),
        _ if !value.is_finite() => "–".into(),
        _ => {
            let unit = 10_u64.pow((value.round() as u64).ilog10() - 2);
            grouped((value / unit as f64).round() as u64 * unit)
        }
    }
}

/// Formats a count with commas between the thousands.
pub fn grouped(count: u64) -> String {
    match count {
        ..1000 => count.to_string(),
        _ => format!("{},{:03}", grouped(count / 1000), count % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits() {
        let values = [0.0, 1.234, 9.996, 99.96, 999.6, 1024.0, 1_234_567.0, f64::INFINITY];
        let texts = ["0", "1.23", "10.0", "100", "1,000", "1,020", "1,230,000", "–"];
        assert_eq!(values.map(number), texts);
    }
}
