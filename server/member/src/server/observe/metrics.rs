//! Metrics in the Prometheus text format, served at `/metrics`.
//!
//! Metrics with the same meaning as in etcd have etcd's names, so that existing dashboards and
//! alerts work. Other names of etcd are not used.
//!
//! ```text
//!   counted as it happens    calls, proposals, reads, store operations ──┐
//!                            collectors registered by other modules      ├─▶ page
//!   read for each request    the node, its log, its peers, the process ──┘
//! ```

mod calls;
mod engine;
mod latencies;
#[cfg(target_os = "linux")]
mod process;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kontiki::NodeId;
use kontiki::internal::metrics::{certificates, family};
use kontiki::machine::Handle;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntGauge, Registry};
use tonic::Status;

pub(crate) use calls::{Call, Calls, Frames, code_name};
pub(crate) use engine::peer_of;
pub(crate) use latencies::Latencies;

use crate::config::MetricsDetail;
use crate::output;
use crate::server::net::tls::Security;
use crate::store::{Response, StoreReader};

/// The minimum duration of a slow linearizable read. etcd counts retried reads instead.
const SLOW_READ_MIN: Duration = Duration::from_millis(500);

/// All metrics of a node.
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) calls: Arc<Calls>,
    /// Set if clients connect with TLS.
    pub(crate) security: OnceLock<Security>,
    proposals_pending: IntGauge,
    proposals_failed: IntCounter,
    reads_failed: IntCounter,
    reads_slow: IntCounter,
    healthy: IntCounter,
    unhealthy: IntCounter,
}

impl Metrics {
    pub(crate) fn new(
        services: &[&'static str],
        detail: MetricsDetail,
        store: &StoreReader,
    ) -> Self {
        let calls = Arc::new(Calls::new(services, detail));
        let metrics = Self {
            registry: Registry::new(),
            proposals_pending: gauge(
                "etcd_server_proposals_pending",
                "The current number of pending proposals to commit.",
            ),
            proposals_failed: counter(
                "etcd_server_proposals_failed_total",
                "The total number of failed proposals seen.",
            ),
            reads_failed: counter(
                "etcd_server_read_indexes_failed_total",
                "The total number of failed read indexes seen.",
            ),
            reads_slow: counter(
                "etcd_server_slow_read_indexes_total",
                "The total number of pending read indexes that took half a second or more.",
            ),
            healthy: counter(
                "etcd_server_health_success",
                "The total number of successful health checks.",
            ),
            unhealthy: counter(
                "etcd_server_health_failures",
                "The total number of failed health checks.",
            ),
            calls: Arc::clone(&calls),
            security: OnceLock::new(),
        };
        metrics.register(metrics.proposals_pending.clone());
        metrics.register(metrics.proposals_failed.clone());
        metrics.register(metrics.reads_failed.clone());
        metrics.register(metrics.reads_slow.clone());
        let store = store.meter();
        metrics.register(store.commits.clone());
        for counter in [&store.ranges, &store.puts, &store.deletes, &store.txns] {
            metrics.register(counter.clone());
        }
        metrics.register(store.leases_granted.clone());
        metrics.register(store.leases_revoked.clone());
        metrics.register(metrics.healthy.clone());
        metrics.register(metrics.unhealthy.clone());
        calls.register(&metrics);
        metrics
    }

    /// Adds a collector to the page. Metric names must be unique.
    pub(crate) fn register(&self, collector: impl Collector + 'static) {
        if let Err(error) = self.registry.register(Box::new(collector)) {
            tracing::error!(%error, "cannot register metric");
        }
    }

    /// Counts a pending proposal until the returned guard is dropped.
    pub(crate) fn proposing(&self) -> PendingProposal<'_> {
        self.proposals_pending.inc();
        PendingProposal(self)
    }

    /// Records the outcome and duration of a linearizable read.
    pub(crate) fn on_read<T>(&self, began: Instant, outcome: &Result<T, Status>) {
        if outcome.is_err() {
            self.reads_failed.inc();
        }
        if began.elapsed() >= SLOW_READ_MIN {
            self.reads_slow.inc();
        }
    }

    /// Counts a response of `/health`.
    pub(crate) fn on_health_check(&self, is_healthy: bool) {
        if is_healthy { self.healthy.inc() } else { self.unhealthy.inc() }
    }

    /// Returns the counted metrics, and the current ones of the engine and of the process.
    pub(crate) fn families(&self, id: NodeId, node: &Handle<Response>) -> Vec<MetricFamily> {
        let mut families = self.registry.gather();
        families.extend(engine::families(id, node));
        let of_clients = self.security.get().map(Security::expiries);
        for mut family in of_clients.into_iter().flat_map(|it| certificates::families("client", it))
        {
            match families.iter_mut().find(|of_peers| of_peers.name() == family.name()) {
                Some(of_peers) => of_peers.mut_metric().extend(family.take_metric()),
                None => families.push(family),
            }
        }
        families.push(family::counter(
            "kontiki_log_lines_lost_total",
            "The number of log lines that were lost, because their output was blocked or failed.",
            output::lost_log_lines() as f64,
        ));
        #[cfg(target_os = "linux")]
        families.extend(process::families());
        families
    }
}

/// A pending proposal.
pub(crate) struct PendingProposal<'a>(&'a Metrics);

impl PendingProposal<'_> {
    /// Counts the proposal as failed. It may still have been applied.
    pub(crate) fn failed(&self) {
        self.0.proposals_failed.inc();
    }
}

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        self.0.proposals_pending.dec();
    }
}

fn counter(name: &str, help: &str) -> IntCounter {
    IntCounter::new(name, help).expect("valid metric name")
}

fn gauge(name: &str, help: &str) -> IntGauge {
    IntGauge::new(name, help).expect("valid metric name")
}
