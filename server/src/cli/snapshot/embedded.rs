//! The command `kontiki snapshot` on the backups of an embedded group.

use std::path::Path;
use std::process::ExitCode;

use bytes::Bytes;
use kontiki::GroupId;
use kontiki::kontiki_grpc::internal::operator::BackupPart;
use kontiki::kontiki_storage::internal::{Archive, list_or_empty};
use kontiki::kontiki_storage::{Backup, BackupError, BackupWriter, Disk, RealDisk, SnapshotFile};
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::Streaming;

use super::{ExtractArgs, RestoreArgs, SaveArgs, incomplete};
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

/// Verifies a backup of all groups. Returns `None` for any other file.
pub(super) fn archive(path: &Path) -> Result<Option<Archive>, Failure> {
    let archive = Archive::is_at(&RealDisk, path).then(|| Archive::open(&RealDisk, path));
    archive.transpose().map_err(Failure::new)
}

pub(super) fn extract(
    ExtractArgs { file, group, output }: &ExtractArgs,
) -> Result<ExitCode, Failure> {
    let name = file.display();
    let Some(archive) = archive(file)? else {
        Backup::verify(file).map_err(Failure::new)?;
        return Err(Failure::usage(format!(
            "{name} has a single group, so there is nothing to extract; restore this file \
             directly"
        )));
    };
    let unknown = || Failure::new(format!("{name} has no group {group}; correct the id"));
    let state = archive.state_of(GroupId(*group)).ok_or_else(unknown)?;
    if output.symlink_metadata().is_ok() {
        return Err(Failure::new(format!("{} exists; choose another name", output.display())));
    }
    let size = state_size(&Backup::save(state, output).map_err(Failure::new)?);
    show(format!("Group {group} saved at {}: {size}\n", output.display()).as_bytes())
}

/// Puts a backup of all groups into a directory, from which the next start restores it.
pub(super) fn stage(args: &RestoreArgs, archive: &Archive) -> Result<ExitCode, Failure> {
    let RestoreArgs {
        file,
        data_dir: Some(dir),
        name: None,
        initial_cluster: None,
        initial_cluster_token: None,
        initial_advertise_peer_urls: None,
        bump_revision: None,
        keep_history: false,
        mark_compacted: None,
        skip_hash_check: None,
        wal_dir: None,
    } = args
    else {
        return Err(Failure::usage("for a backup of hosts, pass --data-dir and no other flag"));
    };
    let name = dir.display();
    let failed = |error| Failure::new(format!("cannot use {name}: {error}"));
    let is_interrupted = |it: &str| it.starts_with(Archive::STAGED) && it != Archive::STAGED;
    let is_other = |it: &String| it != "lost+found" && !is_interrupted(it);
    if list_or_empty(&RealDisk, dir).map_err(failed)?.iter().any(is_other) {
        return Err(Failure::new(format!("{name} is not empty; move it away, or choose another")));
    }
    RealDisk.create_dir(dir).map_err(failed)?;
    let source = SnapshotFile::open_on(&RealDisk, file).map_err(Failure::new)?;
    Backup::save(&source, &dir.join(Archive::STAGED)).map_err(Failure::new)?;
    let text = format!(
        "{name} is ready to restore the root and {} groups, with the hash {:08x}. Give all other \
         founders the same file, then start them as usual.\n",
        archive.groups(),
        archive.check()
    );
    show(text.as_bytes())
}

pub(super) async fn save(args: &SaveArgs) -> Result<ExitCode, Failure> {
    let path = &args.file;
    let backup = download(args, path).await?;
    let contents = if Archive::is_at(&RealDisk, path) {
        format!("all groups, hash {:08x}", backup.check)
    } else {
        format!("index {}", backup.snapshot.last.index)
    };
    let size = state_size(&backup);
    show(format!("Snapshot saved at {}: {contents}, {size}\n", path.display()).as_bytes())
}

pub(super) async fn download(args: &SaveArgs, path: &Path) -> Result<Backup, Failure> {
    let group = args.connect.group()?;
    let parts = if args.root_only { group.backup().await } else { group.backup_all_groups().await };
    receive(&group, parts?, path).await
}

async fn receive(
    group: &Group,
    mut parts: Streaming<BackupPart>,
    path: &Path,
) -> Result<Backup, Failure> {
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
    writer.finish_checked(offer.len_bytes, offer.check).map_err(Failure::new)
}

/// Writes on another thread, because the node closes a connection that does not answer its pings.
async fn write(mut writer: BackupWriter, data: Bytes) -> Result<BackupWriter, Failure> {
    let written = spawn_blocking(move || writer.write(&data).map(|()| writer)).await;
    written.map_err(Failure::new)?.map_err(Failure::new)
}

pub(super) fn status_json(backup: &Backup, groups: Option<usize>) -> serde_json::Value {
    let mut status = json!({
        "hash": format!("{:08x}", backup.check),
        "index": backup.snapshot.last.index.0,
        "term": backup.snapshot.last.term.0,
        "members": members(backup),
        "state_size": backup.len_bytes,
    });
    if let Some(groups) = groups {
        status["groups"] = groups.into();
    }
    status
}

pub(super) fn status_table(backup: &Backup, groups: Option<usize>) -> Table {
    let mut table = Table::new([
        ("HASH", Align::Left),
        ("INDEX", Align::Right),
        ("TERM", Align::Right),
        ("MEMBERS", Align::Left),
        ("STATE SIZE", Align::Right),
        ("GROUPS", Align::Right),
    ]);
    table.row([
        format!("{:08x}", backup.check),
        backup.snapshot.last.index.to_string(),
        backup.snapshot.last.term.to_string(),
        members(backup).join(","),
        state_size(backup),
        groups.map(|it| it.to_string()).unwrap_or_default(),
    ]);
    table.without_empty_columns()
}

fn members(backup: &Backup) -> Vec<String> {
    backup.snapshot.membership.members().iter().map(|member| member.id.to_string()).collect()
}

fn state_size(backup: &Backup) -> String {
    size(backup.len_bytes)
}
