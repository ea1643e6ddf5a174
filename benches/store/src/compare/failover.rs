//! Measures how long writes are impossible when the leader fails.
//!
//! Two kinds of writers run at the same time. Those with a fixed rate use the followers and never
//! wait for a response, so they show when the cluster is available again. Sequential ones begin on
//! each node, and also pay for a write or a connection that is lost with the leader.

use std::time::{Duration, Instant};

use kontiki_client::proto::etcdserverpb::PutRequest;
use kontiki_client::{Client, ClientUrl};
use kontiki_server::cli::Failure;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use crate::load::Mix;
use crate::requests::Requests;
use crate::system::{Outage, System};
use crate::wire::{Access, CallError, Connection, Rpc};

/// The outages that are measured.
pub(super) const OUTAGES: [Outage; 3] = [Outage::Killed, Outage::Terminated, Outage::Frozen];

/// How long the clients write before and after the leader fails.
const BEFORE: Duration = Duration::from_secs(1);
const AFTER: Duration = Duration::from_secs(2);
/// Time limit for the cluster to accept writes again.
const RECOVERY_MAX: Duration = Duration::from_secs(60);
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

/// The longest time without a successful write in one outage, for each kind of writer.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Gap {
    pub(super) outage: Outage,
    pub(super) fixed_rate_ms: f64,
    pub(super) sequential_ms: f64,
}

/// Makes the leader fail in each way, `count` times.
pub(super) async fn gaps(system: &mut System, count: usize) -> Result<Vec<Gap>, Failure> {
    let mut gaps = Vec::new();
    for outage in OUTAGES {
        for _ in 0..count {
            gaps.push(gap(system, outage).await?);
        }
    }
    Ok(gaps)
}

async fn gap(system: &mut System, outage: Outage) -> Result<Gap, Failure> {
    let mut endpoints = system.wait_until_ready().await?;
    let (leader, end) = (endpoints[0].clone(), Instant::now() + BEFORE + AFTER);
    let followers = endpoints[1..].iter().cloned();
    let fixed_rate = followers.map(|follower| write_at_fixed_rate(follower, end)).collect();
    let mut sequential = JoinSet::new();
    for _ in 0..endpoints.len() {
        endpoints.rotate_left(1);
        let client = Client::new(endpoints.clone(), system.options.clone());
        sequential.spawn(async move { Ok(write_sequentially(client, end).await) });
    }
    sleep(BEFORE).await;
    system.fail(&leader, outage).await?;
    let (fixed_rate_ms, sequential_ms) =
        (longest_ms(fixed_rate).await?, longest_ms(sequential).await?);
    system.recover(&leader)?;
    Ok(Gap { outage, fixed_rate_ms, sequential_ms })
}

async fn longest_ms(writers: JoinSet<Result<Duration, CallError>>) -> Result<f64, Failure> {
    let gaps = timeout(RECOVERY_MAX, writers.join_all()).await.map_err(|_| {
        Failure::new(format!("no write succeeded for {RECOVERY_MAX:?} after the leader had failed"))
    })?;
    let longest = gaps.into_iter().try_fold(Duration::ZERO, |most, gap| gap.map(|it| it.max(most)));
    Ok(longest.map_err(Failure::new)?.as_secs_f64() * 1e3)
}

/// Starts each write when the last one has ended. Returns the longest time without a successful one.
async fn write_sequentially(client: Client, end: Instant) -> Duration {
    let put = PutRequest::new("sequential", vec![0; 256]);
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while last < end {
        match client.put(put.clone()).await {
            Ok(_) => (longest, last) = (longest.max(last.elapsed()), Instant::now()),
            Err(_) => sleep(WRITE_INTERVAL).await,
        }
    }
    longest
}

/// Starts a write every few milliseconds, so that one that is lost with the leader does not delay the
/// next. Returns the longest time without a successful write until `end`, and until one has succeeded.
async fn write_at_fixed_rate(endpoint: ClientUrl, end: Instant) -> Result<Duration, CallError> {
    let connection = Connection::open(&endpoint, &Access::default()).await?;
    let mut requests = Requests::new(0, Mix::puts(), 1000, 256);
    let (mut writes, mut ticks) = (JoinSet::new(), interval(WRITE_INTERVAL));
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    while last < end {
        tokio::select! {
            _ = ticks.tick() => {
                let (mut connection, (_, put)) = (connection.clone(), requests.next());
                writes.spawn(async move { connection.call(Rpc::Put, put).await });
            }
            Some(Ok(written)) = writes.join_next() => match written {
                Ok(_) => {
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                }
                // The follower still runs, so its connection must not fail.
                Err(error @ CallError::Connection(_)) => return Err(error),
                Err(CallError::Status { .. }) => {}
            }
        }
    }
    Ok(longest)
}
