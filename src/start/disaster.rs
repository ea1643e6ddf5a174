//! Disaster recovery: starts a new group after the loss of an old one, either from a backup, or
//! from one surviving directory (a forced new cluster).
//!
//! The first term of the new group is derived from the time of day, so that its fencing tokens
//! exceed those of the old group. A recovery applies only to a log of the lost cluster id, so it
//! happens once, even if the setting stays.

use std::path::{Path, PathBuf};

use kontiki_core::{Membership, NodeId, Saved};
use kontiki_driver::life::Recovery;
use kontiki_platform::spawn_blocking;
use kontiki_storage::internal::{is_unrelated_backup, restore_snapshot};
use kontiki_storage::{
    Identity, OpenError, Owner, RecoverError, Recovered, Restore, Snapshots, Wal, is_successor,
    recover_once,
};

use super::causes::{recover_error, restore_error, storage_error};
use super::plan::Plan;
use super::unused;
use crate::clock::time_for_term;
use crate::error::StartError;

/// Creates the log of a founder from a backup.
pub(super) async fn restore_log(
    plan: &Plan,
    backup: &Path,
    identity: Identity,
    founders: Membership,
) -> Result<(Wal, Recovered), StartError> {
    let now = time_for_term().await;
    let (dir, file, options) =
        (plan.settings.data_dir.clone(), backup.to_owned(), plan.options.clone());
    let restored = spawn_blocking(move || {
        Wal::restore(&dir, identity, &founders, Restore::new(&file, now), &options)
    });
    let (log, recovered) = restored.await.map_err(storage_error)?.map_err(restore_error)?;
    tracing::info!(backup = %backup.display(), identity = %recovered.identity,
        last = ?recovered.snapshot, term = %recovered.hard_state.term, "restored a backup");
    Ok((log, recovered))
}

/// Restores a backup for a founder with a user's log: writes the snapshot into `dir`, and returns
/// the identity and the state with which that log begins.
pub(super) async fn restore_beside_own_log(
    plan: &Plan,
    backup: &Path,
    dir: PathBuf,
    identity: Identity,
    founders: Membership,
) -> Result<(Identity, Saved), StartError> {
    let now = time_for_term().await;
    let file = backup.to_owned();
    let options = plan.options.clone();
    let data_dir = plan.settings.data_dir.clone();
    let restored = spawn_blocking(move || {
        let mark = || unused::mark(&*options.disk, &data_dir, identity.incarnation);
        restore_snapshot(&dir, identity, &founders, Restore::new(&file, now), &options, mark)
    });
    let (identity, saved) = restored.await.map_err(storage_error)?.map_err(restore_error)?;
    tracing::info!(backup = %backup.display(), %identity, last = ?saved.snapshot,
        term = %saved.hard_state.term, "restored a backup");
    Ok((identity, saved))
}

/// Returns the backup in the settings, and warns, if the group of this log does not descend from it.
/// The start continues, because the setting may stay while later backups replace the file.
pub(super) fn ignored_backup(
    plan: &Plan,
    recovered: &Recovered,
    snapshots: &Snapshots,
) -> Option<PathBuf> {
    let backup = plan.settings.backup.as_ref()?;
    let given_id = plan.intent.cluster_id.unwrap_or_default();
    match is_unrelated_backup(&*plan.options.disk, backup, recovered, snapshots, given_id) {
        Ok(true) => {}
        Ok(false) => return None,
        // A backup may be deleted after its restore.
        Err(error) => {
            tracing::warn!(backup = %backup.display(), %error,
                "the backup in the settings cannot be read; the group of this node exists, so nothing is restored");
            return None;
        }
    }
    tracing::warn!(backup = %backup.display(), dir = %plan.settings.data_dir.display(),
        "the backup was not restored, because this node has a group that does not descend from it; to \
         restore it, stop all nodes, and start them with empty directories");
    Some(backup.clone())
}

/// Performs the recovery that the settings ask for, unless it is done. `cluster_id` is the id in
/// the directory's log.
pub(super) async fn recover_log(
    plan: &Plan,
    cluster_id: u64,
    id: NodeId,
) -> Result<(), StartError> {
    let Some(Recovery { lost_cluster_id, .. }) = plan.intent.recovery else { return Ok(()) };
    let lost = Owner { cluster_id: lost_cluster_id, node_id: id };
    // The replacement of a survivor has a log that began in the new group.
    let has_rejoined = id != plan.intent.id && is_successor(cluster_id, lost_cluster_id);
    let forced =
        match recover_once(&plan.settings.data_dir, lost, time_for_term().await, &plan.options) {
            Err(RecoverError::Open(OpenError::WrongOwner { .. })) if has_rejoined => None,
            forced => forced.map_err(recover_error)?,
        };
    match forced {
        Some(forced) => tracing::warn!(identity = %forced.identity, last = ?forced.last,
            dropped = ?Vec::from_iter(forced.dropped.iter().map(|node| format!("{node:#}"))),
            "recovered as the only member of a new group"),
        None => tracing::warn!(
            cluster_id,
            lost_cluster_id,
            "ignored Builder::recover, because the log no longer belongs to the lost group"
        ),
    }
    Ok(())
}
