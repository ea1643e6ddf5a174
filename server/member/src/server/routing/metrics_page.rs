//! The page `/metrics`. Adds the current values of the node, its store and its watches to the
//! [counted metrics](crate::server::observe::metrics).

use http::{Response, StatusCode};
use kontiki::internal::metrics::family::{family, gauge, gauged, pair};
use prometheus::proto::{MetricFamily, MetricType};
use prometheus::{Encoder, TextEncoder};
use tonic::body::Body;

use super::page::{self, page};
use crate::proto::etcdserverpb::AlarmMember;
use crate::server::api::Api;
use crate::server::api::maintenance::API_VERSION;
use crate::server::api::watch::WatchCounts;

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Responds to `/metrics`.
pub(super) fn answer(api: &Api) -> Response<Body> {
    let mut text = Vec::new();
    match TextEncoder::new().encode(&families(api), &mut text) {
        Ok(()) => page(CONTENT_TYPE, text),
        Err(error) => page::error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

/// Returns all metrics of the node, ordered by name.
pub(super) fn families(api: &Api) -> Vec<MetricFamily> {
    let mut families = api.metrics.families(api.id, &api.node);
    families.extend(node(api));
    families.extend(store(api));
    families.extend(watches(api));
    families.extend(alarms(api));
    families.sort_by(|a, b| a.name().cmp(b.name()));
    families
}

fn node(api: &Api) -> Vec<MetricFamily> {
    let id = api.id.to_string();
    let minor = API_VERSION.rsplit_once('.').map_or(API_VERSION, |(minor, _)| minor);
    vec![
        gauge(
            "etcd_server_quota_backend_bytes",
            "The space quota in bytes, or 0 without a quota.",
            api.config.quota_backend_bytes.unwrap_or_default() as f64,
        ),
        labelled("etcd_server_id", "The id of this member, in hex.", ("server_id", &id)),
        labelled("etcd_server_version", "The API version.", ("server_version", API_VERSION)),
        labelled("etcd_cluster_version", "The cluster version.", ("cluster_version", minor)),
    ]
}

fn store(api: &Api) -> Vec<MetricFamily> {
    let (reader, size) = (&api.reader, api.reader.size());
    let allocated = "The size of the data on disk, in bytes.";
    vec![
        gauge("etcd_mvcc_db_total_size_in_bytes", allocated, size.bytes as f64),
        gauge("etcd_debugging_mvcc_db_total_size_in_bytes", allocated, size.bytes as f64),
        gauge(
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "The size of the retained versions, in bytes.",
            size.bytes_in_use as f64,
        ),
        gauge(
            "etcd_debugging_mvcc_current_revision",
            "The current revision of the store.",
            reader.revision() as f64,
        ),
        gauge(
            "etcd_debugging_mvcc_compact_revision",
            "The revision of the last compaction.",
            reader.compacted() as f64,
        ),
        gauge("etcd_debugging_mvcc_keys_total", "The number of keys.", reader.keys() as f64),
        gauge(
            "etcd_debugging_auth_revision",
            "The revision of users and roles.",
            reader.auth().revision() as f64,
        ),
    ]
}

fn watches(api: &Api) -> [MetricFamily; 3] {
    let WatchCounts { streams, watches, unsynced } = api.hub.counts();
    [
        gauge(
            "etcd_debugging_mvcc_watch_stream_total",
            "The number of streams with watches.",
            streams as f64,
        ),
        gauge("etcd_debugging_mvcc_watcher_total", "The number of watches.", watches as f64),
        gauge(
            "etcd_debugging_mvcc_slow_watcher_total",
            "The number of watches that lack events.",
            unsynced as f64,
        ),
    ]
}

/// Returns the active alarms by member, as in etcd. Without alarms, the family is omitted, because
/// the encoder rejects an empty one.
fn alarms(api: &Api) -> Option<MetricFamily> {
    let metric = |alarm: AlarmMember| {
        let (id, kind) = (format!("{:x}", alarm.member_id), alarm.alarm().as_str_name());
        gauged(1.0, vec![pair("alarm_type", kind), pair("server_id", &id)])
    };
    let metrics: Vec<_> = api.reader.alarms().into_iter().map(metric).collect();
    let help = "The active alarms of the members.";
    let family = family("etcd_debugging_server_alarms", help, MetricType::GAUGE, metrics);
    (!family.get_metric().is_empty()).then_some(family)
}

/// Returns a metric with the value 1 that carries its information in a label.
fn labelled(name: &str, help: &str, (label, value): (&str, &str)) -> MetricFamily {
    family(name, help, MetricType::GAUGE, vec![gauged(1.0, vec![pair(label, value)])])
}
