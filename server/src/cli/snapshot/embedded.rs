//! The command `kontiki snapshot` on the backups of an embedded group.

use std::fmt::Display;
use std::path::Path;
use std::process::ExitCode;

use bytes::Bytes;
use kontiki::kontiki_storage::{Backup, BackupError, BackupWriter};
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::cli::embedded::Group;
use crate::cli::status::size;
use crate::cli::{Align, Failure, Table, show};

/// Verifies a backup. Returns `None` if the file is not that of an embedded group.
pub(super) fn verify(path: &Path) -> Result<Option<Backup>, Failure> {
    match Backup::verify(path) {
        Ok(backup) => Ok(Some(backup)),
        Err(error @ (BackupError::Damaged(_) | BackupError::NewerFormat { .. })) => {
            Err(Failure::new(error))
        }
        Err(_) => Ok(None),
    }
}

pub(super) async fn save(group: &Group, path: &Path) -> Result<ExitCode, Failure> {
    let mut parts = group.backup().await?;
    // No timeout: the node first writes a snapshot, and pings detect a node that has died.
    let first = parts.message().await.map_err(|status| Failure::new(status.message()))?;
    let offer = first.unwrap_or_default().description().map_err(incomplete)?;
    let mut writer = BackupWriter::create(path, &offer.snapshot).map_err(Failure::new)?;
    loop {
        let part = timeout(group.0.timeouts().command, parts.message()).await;
        let part = part.map_err(|_| incomplete("timed out waiting for data"))?;
        match part.map_err(|status| incomplete(status.message()))? {
            Some(part) => writer = write(writer, part.data).await?,
            None => break,
        }
    }
    let backup = writer.finish_checked(offer.len_bytes, offer.check).map_err(Failure::new)?;
    let (index, size) = (backup.snapshot.last.index, state_size(&backup));
    show(format!("Snapshot saved at {}: index {index}, {size}\n", path.display()).as_bytes())
}

/// Writes on another thread, because the node closes a connection that does not answer its pings.
async fn write(mut writer: BackupWriter, data: Bytes) -> Result<BackupWriter, Failure> {
    let written = spawn_blocking(move || writer.write(&data).map(|()| writer)).await;
    written.map_err(Failure::new)?.map_err(Failure::new)
}

fn incomplete(reason: impl Display) -> Failure {
    Failure::new(format!("the snapshot is incomplete: {reason}; try again"))
}

pub(super) fn status_json(backup: &Backup) -> serde_json::Value {
    json!({
        "hash": format!("{:08x}", backup.check),
        "index": backup.snapshot.last.index.0,
        "term": backup.snapshot.last.term.0,
        "members": members(backup),
        "state_size": backup.len_bytes,
    })
}

pub(super) fn status_table(backup: &Backup) -> Table {
    let mut table = Table::new([
        ("HASH", Align::Left),
        ("INDEX", Align::Right),
        ("TERM", Align::Right),
        ("MEMBERS", Align::Left),
        ("STATE SIZE", Align::Right),
    ]);
    table.row([
        format!("{:08x}", backup.check),
        backup.snapshot.last.index.to_string(),
        backup.snapshot.last.term.to_string(),
        members(backup).join(","),
        state_size(backup),
    ]);
    table
}

fn members(backup: &Backup) -> Vec<String> {
    backup.snapshot.membership.members().iter().map(|member| member.id.to_string()).collect()
}

fn state_size(backup: &Backup) -> String {
    size(backup.len_bytes.try_into().unwrap_or(i64::MAX))
}
