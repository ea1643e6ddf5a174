//! The metrics of a host. They are counted when the page is requested, so idle groups need no
//! objects for them.

use std::collections::BTreeMap;

use prometheus::proto::MetricFamily;

use crate::engine::link::Link;
use crate::handle::metrics::family::gauge;
use crate::handle::metrics::{encode, of_link};
use crate::host::Counts;

/// Returns one page with the numbers of a host, and the metrics of these replicas.
pub(crate) fn page<R: Send + 'static>(
    counts: &Counts,
    log_bytes: u64,
    replicas: impl IntoIterator<Item = Link<R>>,
) -> String {
    let mut merged = BTreeMap::<String, MetricFamily>::new();
    let of_replicas = replicas.into_iter().flat_map(|link| of_link(&link));
    for mut family in gauges(counts, log_bytes).into_iter().chain(of_replicas) {
        match merged.get_mut(family.name()) {
            Some(known) => known.mut_metric().extend(family.take_metric()),
            None => _ = merged.insert(family.name().to_owned(), family),
        }
    }
    encode(&merged.into_values().collect::<Vec<_>>())
}

fn gauges(counts: &Counts, log_bytes: u64) -> [MetricFamily; 7] {
    [
        ("groups", "The number of replicas, without the root.", counts.groups),
        ("groups_leading", "The number of replicas that lead.", counts.leading),
        ("groups_asleep", "The number of replicas that sleep.", counts.asleep),
        ("groups_leaderless", "The number of replicas that know no leader.", counts.leaderless),
        ("groups_incomplete", "The number of groups that lack a member.", counts.incomplete),
        ("groups_failed", "The number of replicas that cannot serve.", counts.failed),
        ("log_bytes", "The size of the entries of all groups.", log_bytes),
    ]
    .map(|(name, help, value)| gauge(&format!("kontiki_host_{name}"), help, value as f64))
}
