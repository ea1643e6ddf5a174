//! The Prometheus page of a multi-Raft host. It is computed on each scrape, so idle groups need no
//! metric objects.
//!
//! The host's groups and the rebalancer appear as totals. Only the replicas that the caller names
//! get series of their own, so the page does not grow with the number of groups. The series of one
//! name are merged into one family, as the text format requires.

use std::collections::BTreeMap;

use kontiki_driver::host::planner::{HostState, MoveReason, PlacementStatus};
use prometheus::proto::{MetricFamily, MetricType};

use crate::engine::link::Link;
use crate::handle::metrics::family::{family, gauge, gauged, pair};
use crate::handle::metrics::{encode, of_link};
use crate::host::groups::status::Counts;

/// Returns one page with the numbers of a host, and the metrics of these replicas.
pub(super) fn page<R: Send + 'static>(
    counts: &Counts,
    log_bytes: u64,
    placement: Option<&PlacementStatus>,
    replicas: impl IntoIterator<Item = Link<R>>,
) -> String {
    let mut merged = BTreeMap::<String, MetricFamily>::new();
    let of_placement = placement.into_iter().flat_map(placement_gauges);
    let of_replicas = replicas.into_iter().flat_map(|link| of_link(&link));
    for mut family in gauges(counts, log_bytes).into_iter().chain(of_placement).chain(of_replicas) {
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

fn placement_gauges(status: &PlacementStatus) -> impl Iterator<Item = MetricFamily> {
    use MoveReason::{Balance, Drain, Growth, Repair, Request, Zones};
    let PlacementStatus { hosts, at_risk, unavailable, lost, .. } = status;
    let in_state = |state| hosts.iter().filter(|it| it.state == state).count();
    let blocked = hosts.iter().filter(|it| it.obstacle.is_some()).count();
    let draining = hosts.iter().filter(|it| it.is_draining).map(|it| it.replicas as usize).sum();
    let moves = [Repair, Drain, Growth, Zones, Balance, Request].map(|reason| {
        let count = status.moves.iter().filter(|it| it.reason == reason).count();
        gauged(count as f64, vec![pair("reason", &reason.to_string())])
    });
    let help = "The number of moves in flight.";
    [
        ("paused", "Whether placement is paused.", status.is_paused.into()),
        ("hosts_silent", "The number of hosts that do not answer.", in_state(HostState::Silent)),
        ("hosts_gone", "The number of hosts that are gone.", in_state(HostState::Gone)),
        ("hosts_blocked", "The number of hosts whose replicas cannot leave.", blocked),
        ("replicas_draining", "The number of replicas on hosts that are drained.", draining),
        ("groups_at_risk", "The number of groups that one host or zone can stop.", at_risk.len()),
        ("groups_unavailable", "The number of groups without a majority.", unavailable.len()),
        ("groups_lost", "The number of groups without a replica.", lost.len()),
    ]
    .into_iter()
    .map(|(name, help, value)| gauge(&format!("kontiki_placement_{name}"), help, value as f64))
    .chain([family("kontiki_placement_moves", help, MetricType::GAUGE, moves.into())])
}
