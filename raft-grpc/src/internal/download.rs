//! Downloads a backup as an operator does, but through the platform, so that a simulation can do it too.

use std::error::Error;

use kontiki_core::SnapshotOffer;

use crate::config::Config;
use crate::handshake::discovery::prepare;
use crate::net::Expected;
use crate::protocol::proto::BackupRequest;
use crate::protocol::proto::operator_client::OperatorClient;

/// Returns the description and the bytes of a backup of all groups, from the node at `address`.
///
/// # Errors
/// Fails if the node cannot be reached, or sends no backup.
pub async fn download_backup(
    address: &str,
    config: Config,
) -> Result<(SnapshotOffer, Vec<u8>), Box<dyn Error + Send + Sync>> {
    let (dialer, addresses) = prepare(address, config)?;
    let address = addresses.first().ok_or("the address is empty")?;
    let channel = dialer.call(Expected::Host, address, 1).await;
    let mut client = OperatorClient::new(channel.map_err(|failure| failure.message)?);
    let mut parts = client.backup_all_groups(BackupRequest {}).await?.into_inner();
    let offer = parts.message().await?.unwrap_or_default().description()?;
    let mut bytes = Vec::new();
    while let Some(part) = parts.message().await? {
        bytes.extend_from_slice(&part.data);
    }
    Ok((offer, bytes))
}
