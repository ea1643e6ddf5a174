//! Renews leases and reads their remaining time, in batches.
//!
//! Each kind of query has one batch in flight, so that other queries cannot delay renewals. The
//! leader confirms its leadership with a single read for a batch. Queries without an answer are
//! retried until their deadline. Then the client gets an error, and can try another member.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

use super::forward::ForwardError;
use super::{Api, LeaseQuery};
use crate::server::node::backend::{no_leader, request_timeout, stopped, timed_out};
use crate::server::node::lessor::Renewal;

/// The maximum number of queued queries of a kind, and of new ones in a batch.
pub(crate) const BATCH_MAX: usize = 4096;
/// The number of queries waiting for a retry at which no new ones are taken.
pub(crate) const WAITING_MAX: usize = 16 << 10;
/// The pause before a retry.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The minimum interval between warnings about failed queries.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The number for a renewal that must be retried.
const RETRY: i64 = -1;

/// The ways from this node to the lessor of the leader.
pub(crate) struct LeaseQueries {
    renewals: mpsc::Sender<LeaseRequest>,
    times: mpsc::Sender<LeaseRequest>,
}

/// The queued queries of clients, for [`Api::serve_leases`].
pub(crate) struct LeaseRequests {
    renewals: mpsc::Receiver<LeaseRequest>,
    times: mpsc::Receiver<LeaseRequest>,
}

impl LeaseQueries {
    pub(crate) fn new() -> (Self, LeaseRequests) {
        let (renewals, queued_renewals) = mpsc::channel(BATCH_MAX);
        let (times, queued_times) = mpsc::channel(BATCH_MAX);
        let queries = Self { renewals, times };
        (queries, LeaseRequests { renewals: queued_renewals, times: queued_times })
    }
}

/// A query about one lease.
struct LeaseRequest {
    id: i64,
    /// The time at which the request times out.
    deadline: Instant,
    answer: oneshot::Sender<i64>,
}

/// A query that waits for the leader's number.
pub(crate) struct PendingQuery {
    deadline: Instant,
    answer: oneshot::Receiver<i64>,
}

impl Api {
    /// Starts to renew a lease that was granted for `ttl` seconds, if this node knows it. Waits only
    /// while the queue is full.
    pub(crate) async fn renew(&self, id: i64, ttl: Option<i64>) -> Result<PendingQuery, Status> {
        let config = &self.config;
        let time_max = renewal_time_max(ttl, config.election_timeout, request_timeout(config));
        self.begin_query(&self.lease_queries.renewals, id, Instant::now() + time_max).await
    }

    /// Waits for the number of a query; see [`LeaseQuery`].
    pub(crate) async fn answered(&self, query: PendingQuery) -> Result<i64, Status> {
        match timeout_at(query.deadline, query.answer).await {
            Ok(Ok(number)) => Ok(number),
            _ if self.node.leadership().current().leader.is_some() => Err(timed_out()),
            _ => Err(no_leader()),
        }
    }

    /// Returns the remaining seconds of a lease from the leader, or `None` if it does not exist.
    /// Afterwards, the local store has every change that was acknowledged before this call.
    pub(crate) async fn lease_time(&self, id: i64) -> Result<Option<i64>, Status> {
        let deadline = self.deadline();
        self.linearizable().await?;
        let query = self.begin_query(&self.lease_queries.times, id, deadline).await?;
        Ok(Some(self.answered(query).await?).filter(|time| *time >= 0))
    }

    async fn begin_query(
        &self,
        queue: &mpsc::Sender<LeaseRequest>,
        id: i64,
        deadline: Instant,
    ) -> Result<PendingQuery, Status> {
        let (answer, receiver) = oneshot::channel();
        let queued = timeout_at(deadline, queue.send(LeaseRequest { id, deadline, answer })).await;
        queued.map_err(|_| timed_out())?.map_err(|_| stopped())?;
        Ok(PendingQuery { deadline, answer: receiver })
    }

    /// Returns the remaining seconds of leases, or −1 for a lease that does not exist. Returns
    /// `None` if this node is not the leader.
    pub(crate) async fn lease_times_here(&self, ids: &[i64]) -> Result<Option<Vec<i64>>, Status> {
        self.linearizable().await?;
        let times = self.lessor.times(ids);
        Ok(times.map(|times| times.into_iter().map(|time| time.unwrap_or(-1)).collect()))
    }

    /// Renews leases on this node. Returns `None` if this node is not the leader.
    pub(crate) async fn renew_here(&self, ids: &[i64]) -> Option<Vec<i64>> {
        let renewals = self.lessor.renew(self, ids).await?;
        let ttl = |renewal: Renewal| match renewal {
            Renewal::Renewed(ttl) => ttl,
            Renewal::NotFound => 0,
            Renewal::Retry => RETRY,
        };
        Some(renewals.into_iter().map(ttl).collect())
    }

    /// Sends the queries of clients to the leader until the node stops.
    pub(crate) async fn serve_leases(self, requests: LeaseRequests) {
        tokio::select! {
            () = self.serve_queries(LeaseQuery::Renew, requests.renewals) => {}
            () = self.serve_queries(LeaseQuery::Times, requests.times) => {}
            _ = self.node.stopped() => {}
        }
    }

    /// Sends the queued queries of one kind to the leader until the node stops.
    async fn serve_queries(&self, query: LeaseQuery, mut requests: mpsc::Receiver<LeaseRequest>) {
        let (mut waiting, mut batch) = (Vec::new(), Vec::new());
        let mut retry_at = Instant::now();
        let mut warn_at = Instant::now();
        loop {
            tokio::select! {
                count = requests.recv_many(&mut batch, BATCH_MAX), if waiting.len() < WAITING_MAX => {
                    if count == 0 {
                        return;
                    }
                }
                () = sleep_until(retry_at), if !waiting.is_empty() => batch.append(&mut waiting),
            }
            let ids: Vec<i64> = batch.iter().map(|request: &LeaseRequest| request.id).collect();
            let numbers = self.query_leader(query, &ids).await;
            let now = Instant::now();
            if waiting.is_empty() {
                retry_at = now + RETRY_PAUSE;
            }
            let mut failed = 0;
            for (position, request) in batch.drain(..).enumerate() {
                let number = numbers.as_ref().ok().map(|numbers| numbers[position]);
                match number.filter(|number| query != LeaseQuery::Renew || *number >= 0) {
                    // Ignore the error: the caller has dropped its receiver.
                    Some(number) => drop(request.answer.send(number)),
                    None if request.deadline > now => waiting.push(request),
                    None => failed += 1,
                }
            }
            if failed > 0 && now >= warn_at {
                warn_at = now + WARN_INTERVAL;
                let error = numbers.err().unwrap_or(ForwardError::Undecided);
                tracing::warn!(?query, failed, %error, "the leader does not answer for leases");
            }
        }
    }
}

/// Returns the time after which a renewal fails, for a lease of `ttl` seconds.
///
/// Clients renew a lease after a third of its time. If this node gives up after the second third,
/// they have the last one to renew it through another member.
fn renewal_time_max(ttl: Option<i64>, least: Duration, most: Duration) -> Duration {
    ttl.map_or(most, |ttl| (Duration::from_secs(ttl.unsigned_abs()) / 3).clamp(least, most))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_fails_while_another_member_can_still_save_the_lease() {
        let seconds = Duration::from_secs;
        let time_max = |ttl| renewal_time_max(ttl, seconds(1), seconds(7));
        assert_eq!(time_max(Some(6)), seconds(2));
        assert_eq!(time_max(Some(2)), seconds(1));
        assert_eq!(time_max(Some(i64::MAX)), seconds(7));
        assert_eq!(time_max(None), seconds(7));
    }
}
