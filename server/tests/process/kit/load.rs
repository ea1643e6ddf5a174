//! The clients of the torture test, as the load of a single test.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kontiki_server::proto::mvccpb::KeyValue;
use kontiki_torture::workload::{Mix, Record, SingleWrite, Workload, by_key};
use tokio::sync::watch;

/// The acknowledged writes by key.
pub(crate) type Acknowledged = BTreeMap<String, SingleWrite>;

/// Concurrent clients, whose keys begin with the name of the load. After a failure, a client continues
/// at the next node.
pub(crate) struct Load(Workload);

impl Load {
    /// Starts writers that write each key once.
    pub(crate) fn start(name: &str, endpoints: &[String], writers: usize) -> Self {
        Self::of_size(name, endpoints, writers, 0)
    }

    /// Starts writers with incompressible values of `value_bytes`.
    pub(crate) fn of_size(
        name: &str,
        endpoints: &[String],
        writers: usize,
        value_bytes: usize,
    ) -> Self {
        Self::of(name, Mix::NewKeys { value_bytes }, endpoints, writers, 0)
    }

    /// Starts six clients that also read, write and swap the same keys.
    pub(crate) fn contending(name: &str, endpoints: &[String], seed: u64) -> Self {
        Self::of(name, Mix::All, endpoints, 6, seed)
    }

    fn of(name: &str, mix: Mix, endpoints: &[String], clients: usize, seed: u64) -> Self {
        let urls = endpoints.iter().map(|endpoint| endpoint.parse().expect("an address"));
        let workload = Workload::start(name, mix, clients, seed, watch::channel(urls.collect()).1);
        workload.work(1);
        Self(workload)
    }

    /// Waits until `count` more writes are acknowledged.
    pub(crate) async fn wait_for_writes(&self, count: u64) {
        self.0.progress(count).await.expect("progress");
    }

    /// Returns the longest time without an acknowledged write since `since`.
    pub(crate) fn longest_gap(&self, since: Instant) -> Duration {
        self.0.longest_gap(since)
    }

    /// Stops the clients, and returns the acknowledged writes of new keys.
    pub(crate) async fn stop(self) -> Acknowledged {
        self.record().await.once.into_iter().map(|write| (write.key.clone(), write)).collect()
    }

    /// Stops the clients, and returns all that they have seen.
    pub(crate) async fn record(self) -> Record {
        let record = self.0.pause().await.expect("the clients end");
        assert_eq!((self.0.counts().refused, &record.found[..]), (0, &[][..]));
        record
    }
}

/// Returns a description of each acknowledged write that is missing from `stored`, was applied twice,
/// or has another value.
pub(crate) fn lost_or_duplicated(acknowledged: &Acknowledged, stored: &[KeyValue]) -> Vec<String> {
    let stored = by_key(stored.to_vec());
    acknowledged.values().filter_map(|write| write.fault(&stored)).collect()
}

/// Checks that the history of each key is linearizable, including its final value.
pub(crate) fn assert_linearizable(record: Record, stored: &[KeyValue]) {
    let (audit, _) = record.audit(&by_key(stored.to_vec()), u64::MAX / 2);
    assert_eq!(audit.found, [""; 0]);
    assert!(audit.checked.calls > 0);
}
