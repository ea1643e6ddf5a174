//! The metrics of a node, in the model of Prometheus.
//!
//! Nearly all values are read from the [`Status`] when the page is requested, so they cost nothing
//! in between. The store publishes the same values under etcd's names. This module is public only
//! for that purpose.

#[cfg(feature = "tls")]
pub mod certificates;
pub mod family;
mod relays;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
mod transport;
#[cfg(feature = "wal")]
mod wal;

use kontiki_core::{Instant, NodeId};
use prometheus::TextEncoder;
use prometheus::proto::{LabelPair, MetricFamily, MetricType};

use family::{counter, distribution, family, gauge, gauged, pair};

use crate::engine::commits::Commits;
use crate::engine::link::Link;
use crate::handle::Handle;
use crate::status::{AppStatus, GivenId, PeerStatus, ROLE_NAMES, Status};

/// Returns the metrics of a node, sorted by name.
pub fn families<R: Send + 'static, C>(node: &Handle<R, C>) -> Vec<MetricFamily> {
    of_link(&node.link())
}

pub(crate) fn of_link<R: Send + 'static>(link: &Link<R>) -> Vec<MetricFamily> {
    let status = link.current_status();
    let mut families = leadership(&status);
    families.extend(log(&status, link.clock.now()));
    families.extend(replication(&status));
    families.extend(status.app.iter().flat_map(app));
    families.extend(relays::families(&link.metrics.relays));
    families.push(commits(&link.metrics.commits));
    if let Some(group) = link.metrics.group.get() {
        for metric in families.iter_mut().flat_map(MetricFamily::mut_metric) {
            let labels = [pair("group", &group.to_string())].into_iter().chain(metric.take_label());
            metric.set_label(labels.collect());
        }
    }
    #[cfg(feature = "wal")]
    if let Some(meters) = link.metrics.meters.get() {
        families.extend(wal::families(meters));
        #[cfg(feature = "grpc-plaintext")]
        families.extend(transport::families(meters, &status));
    }
    // The encoder rejects a family without metrics, such as that of the peers of a single node.
    families.retain(|family| !family.get_metric().is_empty());
    families.sort_by(|a, b| a.name().cmp(b.name()));
    families
}

/// Returns the metrics of a node in the text format.
pub(crate) fn page<R: Send + 'static, C>(node: &Handle<R, C>) -> String {
    encode(&families(node))
}

pub(crate) fn encode(families: &[MetricFamily]) -> String {
    TextEncoder::new().encode_to_string(families).expect("every family has a name and a metric")
}

fn commits(commits: &Commits) -> MetricFamily {
    let (within, count, total) = commits.read();
    family(
        "kontiki_commit_duration_seconds",
        "The time from appending a batch of entries on the leader to its commit.",
        MetricType::HISTOGRAM,
        vec![distribution(&within, count, total, Vec::new())],
    )
}

fn leadership(status: &Status) -> Vec<MetricFamily> {
    let leadership = status.leadership;
    let members = &status.members.membership;
    let role = |name| gauged(flag(name == status.role_name()), vec![pair("role", name)]);
    vec![
        family(
            "kontiki_role",
            "1 for the role of this node, 0 for the other roles.",
            MetricType::GAUGE,
            ROLE_NAMES.map(role).into(),
        ),
        gauge("kontiki_is_leader", "Whether this node leads.", flag(leadership.is_leader())),
        gauge(
            "kontiki_is_learner",
            "Whether this node is a learner.",
            flag(members.is_learner(status.id)),
        ),
        gauge(
            "kontiki_has_leader",
            "Whether this node knows a leader.",
            flag(leadership.leader.is_some()),
        ),
        counter(
            "kontiki_leader_changes_total",
            "The number of new leaders that this node has seen.",
            status.leader_changes as f64,
        ),
        gauge("kontiki_term", "The current term.", leadership.term.0 as f64),
        gauge("kontiki_members", "The number of members.", members.members().len() as f64),
    ]
}

fn log(status: &Status, now: Instant) -> Vec<MetricFamily> {
    let Status { last, committed, applied, snapshot, .. } = status;
    vec![
        gauge("kontiki_last_index", "The index of the last entry in the log.", last.0 as f64),
        gauge(
            "kontiki_committed_index",
            "The index of the last committed entry.",
            committed.0 as f64,
        ),
        gauge("kontiki_applied_index", "The index of the last applied entry.", applied.0 as f64),
        gauge(
            "kontiki_snapshot_index",
            "The index of the last entry in the newest snapshot.",
            snapshot.0 as f64,
        ),
        gauge(
            "kontiki_log_oldest_entry_age_seconds",
            "The age of the oldest entry in the log, at most the time since the start of this node.",
            status.oldest_entry_at.map_or(0.0, |at| now.since(at).as_secs_f64()),
        ),
        gauge(
            "kontiki_snapshot_failing",
            "Whether the last attempt at a snapshot has failed.",
            flag(status.snapshot_failure.is_some()),
        ),
        gauge(
            "kontiki_apply_lag_entries",
            "The number of committed entries that this node has not applied.",
            committed.0.saturating_sub(applied.0) as f64,
        ),
        gauge(
            "kontiki_log_stalled",
            "Whether a write to the log takes longer than the disk stall timeout.",
            flag(status.is_storage_stalled),
        ),
    ]
}

/// Names a member by its given id. During a replacement, two members have the same one.
fn peer_labels(status: &Status, peer: NodeId) -> Vec<LabelPair> {
    let GivenId { id, generation } = status.given_id(peer);
    let generation = (generation > 0).then(|| pair("generation", &generation.to_string()));
    generation.into_iter().chain([pair("peer", &id.to_string())]).collect()
}

fn replication(status: &Status) -> [MetricFamily; 2] {
    let each = |name, help, value: &dyn Fn(&PeerStatus) -> f64| {
        let metric = |peer| gauged(value(peer), peer_labels(status, peer.id));
        family(name, help, MetricType::GAUGE, status.peers.iter().map(metric).collect())
    };
    [
        each(
            "kontiki_peer_lag_entries",
            "The number of the leader's entries that a member has not acknowledged.",
            &|peer| status.last.0.saturating_sub(peer.matched.0) as f64,
        ),
        each(
            "kontiki_peer_live",
            "Whether the leader has heard a member within an election timeout.",
            &|peer| flag(peer.is_live),
        ),
    ]
}

fn app(app: &AppStatus) -> [MetricFamily; 11] {
    [
        gauge("kontiki_app_version", "The version that this node runs.", app.version.into()),
        gauge(
            "kontiki_app_active_version",
            "The version that the group has activated.",
            app.active_version.into(),
        ),
        gauge(
            "kontiki_app_diverged",
            "Whether the state of this node differs from that of the group.",
            flag(app.divergence.is_some()),
        ),
        counter(
            "kontiki_app_repairs_total",
            "The number of times that this node has replaced a diverged state.",
            app.repairs as f64,
        ),
        counter(
            "kontiki_app_rejected_commands_total",
            "The number of commands that this node has rejected.",
            app.rejected_commands as f64,
        ),
        gauge(
            "kontiki_app_state_bytes",
            "The approximate size of the encoded state.",
            app.state_bytes as f64,
        ),
        counter(
            "kontiki_app_capture_wait_seconds_total",
            "The time for which captures of the state have held commands back.",
            app.capture_wait_ms as f64 / 1000.0,
        ),
        gauge(
            "kontiki_app_key_bytes",
            "The size of the keys of recent commands.",
            app.key_bytes as f64,
        ),
        gauge(
            "kontiki_app_key_limit_bytes",
            "The size at which new keys are refused.",
            app.key_bytes_max as f64,
        ),
        gauge(
            "kontiki_app_uncompared_fields",
            "The number of fields that their parser rounds, and that are not compared.",
            app.uncompared.len() as f64,
        ),
        gauge(
            "kontiki_app_failed_timers",
            "The number of timers whose commands have panicked.",
            app.failed_timers as f64,
        ),
    ]
}

fn flag(holds: bool) -> f64 {
    u8::from(holds).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_each_field_of_the_app_under_its_name() {
        let status = AppStatus {
            version: 3,
            active_version: 2,
            divergence: Some("differs".to_owned()),
            repairs: 4,
            rejected_commands: 5,
            state_bytes: 6,
            capture_wait_ms: 7500,
            key_bytes: 8,
            key_bytes_max: 9,
            uncompared: vec![String::new(); 10],
            failed_timers: 11,
            doubted_entry: None,
            has_open_skip: false,
        };
        let page = TextEncoder::new().encode_to_string(&app(&status)).expect("encoded");
        let values: Vec<&str> = page.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            "kontiki_app_version 3",
            "kontiki_app_active_version 2",
            "kontiki_app_diverged 1",
            "kontiki_app_repairs_total 4",
            "kontiki_app_rejected_commands_total 5",
            "kontiki_app_state_bytes 6",
            "kontiki_app_capture_wait_seconds_total 7.5",
            "kontiki_app_key_bytes 8",
            "kontiki_app_key_limit_bytes 9",
            "kontiki_app_uncompared_fields 10",
            "kontiki_app_failed_timers 11",
        ];
        assert_eq!(values, expected);
    }
}
