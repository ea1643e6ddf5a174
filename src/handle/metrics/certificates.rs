//! Prometheus gauges for expiry alerts: the remaining time and the whole lifetime of each
//! certificate and revocation list in use. The remaining time is negative after the expiry.
//!
//! Prometheus rejects a repeated series, so of several items with equal labels, only the first to
//! expire is reported.

use std::time::UNIX_EPOCH;

use kontiki_grpc::kontiki_tls::Expiry;
use kontiki_platform::Platform;
use prometheus::proto::{MetricFamily, MetricType};

use super::family::{family, gauged, pair};

/// Returns the metrics of the certificates and revocation lists that are in use on `port`.
pub fn families(port: &str, mut expiries: Vec<Expiry>) -> [MetricFamily; 2] {
    // Prometheus rejects a repeated series. Of those with equal labels, the first to expire stays.
    expiries.sort();
    expiries.dedup_by_key(|it| (it.kind, it.subject.clone(), it.serial.clone()));
    let each = |name, help, value: fn(&Expiry) -> f64| {
        let metric = |expiry: &Expiry| {
            let labels = vec![
                pair("kind", expiry.kind.name()),
                pair("port", port),
                pair("serial", &expiry.serial),
                pair("subject", &expiry.subject),
            ];
            gauged(value(expiry), labels)
        };
        family(name, help, MetricType::GAUGE, expiries.iter().map(metric).collect())
    };
    [
        each(
            "kontiki_certificate_expiry_seconds",
            "The time until a certificate or a revocation list expires; negative afterwards.",
            seconds_left,
        ),
        each(
            "kontiki_certificate_lifetime_seconds",
            "The length of the validity of a certificate or a revocation list.",
            |expiry| expiry.lifetime().as_secs_f64(),
        ),
    ]
}

fn seconds_left(expiry: &Expiry) -> f64 {
    match expiry.not_after.duration_since(UNIX_EPOCH + Platform::current().unix_time()) {
        Ok(left) => left.as_secs_f64().floor(),
        Err(passed) => -passed.duration().as_secs_f64().ceil(),
    }
}
