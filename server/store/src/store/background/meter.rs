//! Counters for metrics.

use prometheus::{Histogram, HistogramOpts, IntCounter, exponential_buckets};

use crate::proto::etcdserverpb::TxnResponse;
use crate::proto::etcdserverpb::response_op;
use crate::store::requests::apply::{Answer, Response};

/// Counters since the store was opened, with etcd's names where the meaning is the same. Clones
/// share their counts.
#[derive(Clone, Debug)]
pub struct StoreMeter {
    /// Duration of flushes.
    pub commits: Histogram,
    /// Range requests outside of transactions.
    pub ranges: IntCounter,
    /// Keys put.
    pub puts: IntCounter,
    /// Keys deleted.
    pub deletes: IntCounter,
    /// Transactions applied.
    pub txns: IntCounter,
    /// Leases granted.
    pub leases_granted: IntCounter,
    /// Leases revoked, including expired ones.
    pub leases_revoked: IntCounter,
}

impl StoreMeter {
    pub(in crate::store) fn new() -> Self {
        let counter =
            |name: &str, help: &str| IntCounter::new(name, help).expect("valid metric name");
        let buckets = exponential_buckets(0.001, 2.0, 14).expect("valid bucket bounds");
        let commits = HistogramOpts::new(
            "etcd_disk_backend_commit_duration_seconds",
            "The latency distributions of commits of the backend.",
        );
        Self {
            commits: Histogram::with_opts(commits.buckets(buckets))
                .expect("valid histogram options"),
            ranges: counter("etcd_mvcc_range_total", "Ranges seen by this member."),
            puts: counter("etcd_mvcc_put_total", "Puts seen by this member."),
            deletes: counter("etcd_mvcc_delete_total", "Deletes seen by this member."),
            txns: counter("etcd_mvcc_txn_total", "Transactions seen by this member."),
            leases_granted: counter(
                "etcd_debugging_lease_granted_total",
                "The total number of granted leases.",
            ),
            leases_revoked: counter(
                "etcd_debugging_lease_revoked_total",
                "The total number of revoked leases.",
            ),
        }
    }

    pub(in crate::store) fn on_applied(&self, responses: &[Response]) {
        for answer in responses.iter().flatten() {
            match answer {
                Answer::Put(_) => self.puts.inc(),
                Answer::DeleteRange(deleted) => self.on_deleted(deleted.deleted),
                Answer::Txn(txn) => {
                    self.txns.inc();
                    self.on_txn(txn);
                }
                Answer::LeaseGrant(_) => self.leases_granted.inc(),
                // The deletions of its keys are not counted.
                Answer::LeaseRevoke(..) => self.leases_revoked.inc(),
                // Other commands change no keys.
                _ => {}
            }
        }
    }

    fn on_txn(&self, txn: &TxnResponse) {
        for operation in &txn.responses {
            match &operation.response {
                Some(response_op::Response::ResponsePut(_)) => self.puts.inc(),
                Some(response_op::Response::ResponseDeleteRange(deleted)) => {
                    self.on_deleted(deleted.deleted);
                }
                Some(response_op::Response::ResponseTxn(inner)) => self.on_txn(inner),
                Some(response_op::Response::ResponseRange(_)) | None => {}
            }
        }
    }

    fn on_deleted(&self, count: i64) {
        self.deletes.inc_by(u64::try_from(count).unwrap_or_default());
    }
}
