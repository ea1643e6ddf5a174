//! Writes many keys as fast as the store accepts them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_server::cli::Failure;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::load::Mix;
use super::requests::Requests;
use super::wire::{CallError, Connection, Rpc};

/// The number of concurrent writes.
const CLIENTS: usize = 64;
/// The number of attempts for each write, and the pause between them. Together they outlast an
/// election.
const ATTEMPTS: usize = 50;
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The limits of a transaction. Each gigabyte still needs many entries: etcd keeps the last 5,000 in
/// memory, and sends a snapshot only to a member that needs older ones.
const TRANSACTION_BYTES_MAX: usize = 64_000;
const TRANSACTION_KEYS_MAX: usize = 128;

/// Writes each of the keys once, with random values.
pub(super) async fn fill(
    connections: &[Connection],
    keys: impl Iterator<Item = u64> + Send + 'static,
    value_bytes: usize,
) -> Result<(), Failure> {
    write_all(connections, keys, value_bytes, 1).await
}

/// Does the same faster, with several keys in each revision.
pub(super) async fn fill_in_transactions(
    connections: &[Connection],
    keys: impl Iterator<Item = u64> + Send + 'static,
    value_bytes: usize,
) -> Result<(), Failure> {
    let keys_per_request = (TRANSACTION_BYTES_MAX / value_bytes).clamp(1, TRANSACTION_KEYS_MAX);
    write_all(connections, keys, value_bytes, keys_per_request).await
}

async fn write_all(
    connections: &[Connection],
    keys: impl Iterator<Item = u64> + Send + 'static,
    value_bytes: usize,
    keys_per_request: usize,
) -> Result<(), Failure> {
    let keys = Arc::new(Mutex::new(keys));
    let mut clients = JoinSet::new();
    for (at, connection) in connections.iter().cycle().take(CLIENTS).enumerate() {
        let (mut connection, keys) = (connection.clone(), Arc::clone(&keys));
        let mut requests = Requests::new(u64::MAX - at as u64, Mix::puts(), 1, value_bytes);
        clients.spawn(async move {
            let next = || {
                let mut keys = keys.lock();
                let taken: Vec<u64> = keys.by_ref().take(keys_per_request).collect();
                (!taken.is_empty()).then_some(taken)
            };
            while let Some(keys) = next() {
                write(&mut connection, requests.write(&keys)).await?;
            }
            Ok(())
        });
    }
    while let Some(outcome) = clients.join_next().await {
        let outcome: Result<(), CallError> = outcome.map_err(Failure::new)?;
        outcome.map_err(|error| {
            Failure::new(format!("cannot fill the store: {}: {error}", error.name()))
        })?;
    }
    Ok(())
}

/// Sends a write. A repeated write has the same result, so every refusal is retried.
async fn write(connection: &mut Connection, (rpc, request): (Rpc, Bytes)) -> Result<(), CallError> {
    for _ in 1..ATTEMPTS {
        match connection.call(rpc, request.clone()).await {
            Err(CallError::Status { .. }) => sleep(RETRY_AFTER).await,
            outcome => return outcome.map(drop),
        }
    }
    connection.call(rpc, request).await.map(drop)
}
