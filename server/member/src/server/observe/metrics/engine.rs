//! The metrics of the engine under etcd's names.

use prometheus::proto::{LabelPair, Metric, MetricFamily, MetricType};

use kontiki::NodeId;
use kontiki::internal::metrics::family::{gauge, gauged, pair};
use kontiki::machine::Handle;

use crate::store::Response;

/// The engine's names of metrics without labels, and etcd's.
const OF_NODE: [(&str, &str); 7] = [
    ("kontiki_has_leader", "etcd_server_has_leader"),
    ("kontiki_is_leader", "etcd_server_is_leader"),
    ("kontiki_is_learner", "etcd_server_is_learner"),
    ("kontiki_leader_changes_total", "etcd_server_leader_changes_seen_total"),
    ("kontiki_committed_index", "etcd_server_proposals_committed_total"),
    ("kontiki_applied_index", "etcd_server_proposals_applied_total"),
    ("kontiki_log_sync_duration_seconds", "etcd_disk_wal_fsync_duration_seconds"),
];

/// The engine's names of metrics of peers, etcd's names, and etcd's labels for the peer.
const OF_PEERS: [(&str, &str, &str); 4] = [
    ("kontiki_peer_round_trip_seconds", "etcd_network_peer_round_trip_time_seconds", "To"),
    ("kontiki_peer_sent_bytes_total", "etcd_network_peer_sent_bytes_total", "To"),
    ("kontiki_peer_received_bytes_total", "etcd_network_peer_received_bytes_total", "From"),
    ("kontiki_peer_dropped_messages_total", "etcd_network_peer_sent_failures_total", "To"),
];

/// Returns the metrics of the engine that etcd has too, and those of its certificates.
pub(super) fn families(id: NodeId, node: &Handle<Response>) -> Vec<MetricFamily> {
    let own = id.to_string();
    let families = kontiki::internal::metrics::families(node).into_iter();
    families.flat_map(|family| translated(family, &own)).collect()
}

fn translated(family: MetricFamily, own: &str) -> Vec<MetricFamily> {
    if let Some((_, name)) = OF_NODE.iter().find(|(ours, _)| *ours == family.name()) {
        return vec![renamed(family, name)];
    }
    if let Some((_, name, label)) = OF_PEERS.iter().find(|(ours, ..)| *ours == family.name()) {
        return vec![relabelled(renamed(family, name), |peer| vec![pair(label, peer)])];
    }
    match family.name() {
        // etcd has nothing like these.
        "kontiki_conflicts" | "kontiki_plaintext_addresses" => vec![family],
        name if name.starts_with("kontiki_certificate_") => vec![family],
        // A gauge in etcd, despite its name.
        "kontiki_log_written_bytes_total" => {
            let bytes = family.get_metric().iter().map(|it| it.get_counter().get_value()).sum();
            vec![gauge("etcd_disk_wal_write_bytes_total", family.help(), bytes)]
        }
        "kontiki_peer_connected" => {
            let active = relabelled(family, |peer| vec![pair("Local", own), pair("Remote", peer)]);
            let known = active.get_metric().iter().map(|it| gauged(1.0, it.get_label().to_vec()));
            let known = kontiki::internal::metrics::family::family(
                "etcd_network_known_peers",
                "The other members.",
                MetricType::GAUGE,
                known.collect(),
            );
            vec![known, renamed(active, "etcd_network_active_peers")]
        }
        _ => Vec::new(),
    }
}

fn renamed(mut family: MetricFamily, name: &str) -> MetricFamily {
    family.set_name(name.to_owned());
    family
}

/// Replaces the labels of each metric by those for its peer, whose id etcd writes in hexadecimal.
fn relabelled(mut family: MetricFamily, labels: impl Fn(&str) -> Vec<LabelPair>) -> MetricFamily {
    for metric in family.mut_metric() {
        let new = peer_of(metric).map(|peer| labels(&format!("{peer:x}"))).unwrap_or_default();
        metric.set_label(new);
    }
    family
}

/// Returns the member that a metric of the engine describes.
pub(crate) fn peer_of(metric: &Metric) -> Option<u64> {
    metric.get_label().iter().find(|label| label.name() == "peer")?.value().parse().ok()
}
