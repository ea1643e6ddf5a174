//! Sends a backup to an operator: the description of a snapshot, then its bytes.
//!
//! A node sends at most [`BACKUPS_MAX`] backups at a time, holds a few chunks of each in memory, and
//! gives up on a caller that reads nothing for the snapshot stall timeout.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{NodeId, SnapshotOffer, SnapshotSource};
use kontiki_platform::spawn_blocking;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::Operated;
use crate::protocol::fields::DecodeError;
use crate::protocol::offer::{decode_offer, encode_offer};
use crate::protocol::proto::BackupPart;

/// The most backups that a node sends at a time.
pub(super) const BACKUPS_MAX: usize = 2;
const CHUNK_BYTES: usize = 256 << 10;

pub(super) type Parts = ReceiverStream<Result<BackupPart, Status>>;

/// The contents of a backup.
pub(super) enum Scope {
    Node,
    AllGroups,
}

impl BackupPart {
    /// Returns the description of the backup, which the first part has.
    ///
    /// # Errors
    /// Returns an error if the part has no valid description.
    pub fn description(&self) -> Result<SnapshotOffer, DecodeError> {
        let missing = DecodeError::Missing("backup.offer");
        let (offer, from) = self.offer.as_ref().zip(NodeId::new(self.node)).ok_or(missing)?;
        decode_offer(offer, from)
    }
}

/// Starts to send a backup of the node `id`. The permit is held until the transfer ends.
pub(super) fn send(
    id: NodeId,
    node: Arc<dyn Operated>,
    scope: Scope,
    stall_timeout: Duration,
    permit: OwnedSemaphorePermit,
) -> Parts {
    let (parts, receiver) = mpsc::channel(1);
    let transfer = Transfer { parts, stall_timeout };
    kontiki_platform::spawn(async move {
        let result = tokio::select! {
            biased;
            () = transfer.parts.closed() => Ok(()),
            result = transfer.run(id, &*node, scope) => result,
        };
        drop(permit);
        if let Err(status) = result {
            // Ignore the error: the caller also notices that the backup is too short.
            let _ = transfer.put(Err(status)).await;
        }
    });
    ReceiverStream::new(receiver)
}

struct Transfer {
    parts: mpsc::Sender<Result<BackupPart, Status>>,
    stall_timeout: Duration,
}

impl Transfer {
    async fn run(&self, id: NodeId, node: &dyn Operated, scope: Scope) -> Result<(), Status> {
        let source = match scope {
            Scope::Node => node.snapshot().await?,
            Scope::AllGroups => node.backup_all_groups().await?,
        };
        let offer = Some(encode_offer(&offer(id, &*source)));
        self.put(Ok(BackupPart { offer, node: id.get(), data: Bytes::new() })).await?;
        let mut offset = 0;
        loop {
            let data = read(Arc::clone(&source), offset).await?;
            if data.is_empty() {
                return Ok(());
            }
            offset += data.len() as u64;
            self.put(Ok(BackupPart { data, ..BackupPart::default() })).await?;
        }
    }

    async fn put(&self, part: Result<BackupPart, Status>) -> Result<(), Status> {
        match timeout(self.stall_timeout, self.parts.send(part)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Status::deadline_exceeded("the caller has stopped reading")),
        }
    }
}

fn offer(from: NodeId, source: &dyn SnapshotSource) -> SnapshotOffer {
    let snapshot = source.snapshot().clone();
    let (len_bytes, check) = (source.len_bytes(), source.check());
    SnapshotOffer { from, term: snapshot.last.term, transfer: 0, snapshot, len_bytes, check }
}

async fn read(source: Arc<dyn SnapshotSource>, offset: u64) -> Result<Bytes, Status> {
    let reading = spawn_blocking(move || {
        let mut chunk = vec![0; CHUNK_BYTES];
        let count = source.read_at(offset, &mut chunk).map_err(|error| error.to_string())?;
        chunk.truncate(count);
        Ok(Bytes::from(chunk))
    });
    let read = reading.await.unwrap_or_else(|panic| Err(panic.to_string()));
    read.map_err(|reason| Status::data_loss(format!("cannot read the snapshot: {reason}")))
}
