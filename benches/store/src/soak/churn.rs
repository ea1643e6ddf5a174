//! One round of the soak: writers change keys, while sessions come and go.

use std::sync::Arc;

use kontiki_client::Client;
use kontiki_client::proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, PutRequest, WatchCreateRequest,
};
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::comparison::Running;
use super::super::stats::Stats;
use super::{SoakArgs, count_failure};
use kontiki_server::cli::Failure;

const WRITERS: usize = 32;
const SESSIONS_AT_ONCE: usize = 4;
const VALUE_BYTES: [usize; 3] = [100, 1000, 20_000];
/// One change in this many is a deletion.
const DELETIONS: u32 = 10;
/// Long enough for a session on a busy machine.
const TTL_S: i64 = 10;

/// Runs the round with this number.
pub(super) async fn round(
    running: &Running,
    args: &SoakArgs,
    round: usize,
    stats: &Arc<Stats>,
) -> Result<(), Failure> {
    let mut tasks = JoinSet::new();
    for (writer, client) in running.clients(WRITERS).into_iter().enumerate() {
        let random = Pcg64Mcg::seed_from_u64((round * WRITERS + writer) as u64);
        tasks.spawn(write(client, random, args.keys, Arc::clone(stats)));
    }
    // A client connects with its first request.
    let mut sessions: Vec<_> = running.clients(args.sessions).into_iter().enumerate().collect();
    while !sessions.is_empty() {
        let first = sessions.len().saturating_sub(args.sessions.div_ceil(SESSIONS_AT_ONCE));
        let share = sessions.split_off(first);
        let stats = Arc::clone(stats);
        tasks.spawn(async move {
            for (number, client) in share {
                let key = format!("session/{round}/{number}");
                count_failure(&stats, session(client, key, number % 2 == 0).await);
            }
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(Failure::new)?;
    }
    Ok(())
}

/// Overwrites and deletes random keys.
async fn write(client: Client, mut random: Pcg64Mcg, keys: usize, stats: Arc<Stats>) {
    for _ in 0..keys.div_ceil(WRITERS) {
        let key = format!("object/{}", random.random_range(0..keys));
        let mut value = vec![0; VALUE_BYTES[random.random_range(0..VALUE_BYTES.len())]];
        random.fill_bytes(&mut value);
        let began = Instant::now();
        let written = match random.random_ratio(1, DELETIONS) {
            true => client.delete(DeleteRangeRequest::key(key)).await.map(drop),
            false => client.put(PutRequest::new(key, value)).await.map(drop),
        };
        stats.lock().took(began.elapsed());
        count_failure(&stats, written.map_err(Failure::from));
    }
}

/// Watches a new key, and writes it with a lease. The watch is never cancelled: it ends with the
/// connection. The lease expires unless it `is_revoked`.
async fn session(client: Client, key: String, is_revoked: bool) -> Result<(), Failure> {
    let mut watcher = client.watch(WatchCreateRequest::key(key.clone())).await?;
    let lease = client.lease_grant(LeaseGrantRequest { ttl: TTL_S, id: 0 }).await?.id;
    client.put(PutRequest::new(key, "").with_lease(lease)).await?;
    watcher.next().await.map_err(Failure::new)?;
    if is_revoked {
        client.lease_revoke(lease).await?;
    }
    Ok(())
}
