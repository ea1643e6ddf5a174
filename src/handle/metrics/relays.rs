//! The metrics of the outboxes that a node relays. Their label `consumer` has the name of the consumer.

use std::collections::BTreeMap;

use prometheus::proto::{MetricFamily, MetricType};

use super::family::{counted, family, gauged, pair};
use crate::engine::relays::{RelayFigures, Relays};

pub(super) fn families(relays: &Relays) -> [MetricFamily; 5] {
    let mut by_name = BTreeMap::<String, RelayFigures>::new();
    for relay in relays.running() {
        let own = *relay.figures.lock();
        // A second relay with the same name is refused, and only fails.
        let known = by_name.entry(relay.consumer.clone());
        known.and_modify(|first| first.failures += own.failures).or_insert(own);
    }
    let each = |name, help, kind, value: fn(&RelayFigures) -> f64| {
        let metric = if kind == MetricType::COUNTER { counted } else { gauged };
        let metrics =
            by_name.iter().map(|(name, own)| metric(value(own), vec![pair("consumer", name)]));
        family(name, help, kind, metrics.collect())
    };
    [
        each(
            "kontiki_outbox_events",
            "The number of events that wait for their delivery.",
            MetricType::GAUGE,
            |own| own.events as f64,
        ),
        each(
            "kontiki_outbox_remaining_events",
            "The number of further events that the outbox accepts.",
            MetricType::GAUGE,
            |own| own.remaining as f64,
        ),
        each(
            "kontiki_outbox_age_seconds",
            "The age of the oldest event, at most the time since the start of the relay.",
            MetricType::GAUGE,
            |own| own.oldest_at.map_or(0.0, |at| at.elapsed().as_secs_f64()),
        ),
        each(
            "kontiki_relay_failures_total",
            "The number of times that the relay of this node could not deliver.",
            MetricType::COUNTER,
            |own| own.failures as f64,
        ),
        each(
            "kontiki_relay_rebuilds_total",
            "The number of times that the relay of this node has rebuilt its consumer.",
            MetricType::COUNTER,
            |own| own.rebuilds as f64,
        ),
    ]
}
