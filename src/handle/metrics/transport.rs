//! The Prometheus metrics of the built-in transport, computed on each scrape: the connection, round
//! trips, bytes and dropped messages of each peer, and gauges for foreign nodes, plaintext
//! addresses and certificates.
//!
//! The counters of a peer are the sums over its two connections. A connected node that is not a
//! peer (a *guest*) gets no series.

use kontiki_grpc::{LaneStats, PeerStats};
use prometheus::proto::{LabelPair, Metric, MetricFamily, MetricType};

use super::family::{counted, distribution, family, gauge, gauged};
use super::{flag, peer_labels};
use crate::engine::meters::Meters;
use crate::status::Status;

pub(super) fn families(meters: &Meters, status: &Status) -> Vec<MetricFamily> {
    let mut families = Vec::from(peers(meters, status));
    if let Some(transport) = meters.transport.upgrade() {
        families.push(gauge(
            "kontiki_conflicts",
            "The number of nodes of other groups that this node has met lately.",
            transport.conflicts().len() as f64,
        ));
        families.push(gauge(
            "kontiki_plaintext_addresses",
            "The number of peer addresses at which a node with TLS allows plaintext.",
            transport.plaintext().len() as f64,
        ));
        #[cfg(feature = "tls")]
        families.extend(super::certificates::families("peer", transport.expiries()));
    }
    families
}

fn peers(meters: &Meters, status: &Status) -> [MetricFamily; 5] {
    let mut peers = meters.peers();
    peers.retain(|_, stats| !stats.guest);
    let each = |metric: &dyn Fn(&PeerStats, Vec<LabelPair>) -> Metric| {
        peers.iter().map(|(id, stats)| metric(stats, peer_labels(status, *id))).collect()
    };
    let both_lanes = |name, help, count: fn(&LaneStats) -> u64| {
        let sum = |stats: &PeerStats| count(&stats.control) + count(&stats.bulk);
        let metrics = each(&|stats, labels| counted(sum(stats) as f64, labels));
        family(name, help, MetricType::COUNTER, metrics)
    };
    [
        family(
            "kontiki_peer_connected",
            "Whether the connection to a peer is open.",
            MetricType::GAUGE,
            each(&|stats, labels| gauged(flag(stats.connected), labels)),
        ),
        family(
            "kontiki_peer_round_trip_seconds",
            "The round-trip time to a peer.",
            MetricType::HISTOGRAM,
            each(&|PeerStats { round_trips: times, .. }, labels| {
                distribution(&times.within(), times.count(), times.total, labels)
            }),
        ),
        both_lanes(
            "kontiki_peer_sent_bytes_total",
            "The number of bytes sent to a peer.",
            |lane| lane.sent_bytes,
        ),
        both_lanes(
            "kontiki_peer_received_bytes_total",
            "The number of bytes received from a peer.",
            |lane| lane.received_bytes,
        ),
        both_lanes(
            "kontiki_peer_dropped_messages_total",
            "The number of messages to a peer that were dropped.",
            |lane| lane.dropped_messages + lane.too_large_messages,
        ),
    ]
}
