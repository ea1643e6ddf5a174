//! Disaster recovery: bootstraps a host from a backup of all groups, in a crash-safe way.
//!
//! The log of the root (the group of all hosts) is created first, and the replicas are added in a
//! second write. Meanwhile a marker file names the backup, so that an interrupted start is either
//! finished with the same backup, or refused.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kontiki_core::Membership;
use kontiki_driver::protocol::{Control, Registration};
use kontiki_platform::spawn_blocking;
use kontiki_storage::internal::{Archive, list_or_empty};
use kontiki_storage::{Access, Disk, Identity, Options, Recovered, Wal};

use super::causes::{open_error, restore_error, storage_error};
use super::plan::Plan;
use super::unused;
use crate::clock::time_for_term;
use crate::error::{StartError, StartErrorKind as Kind};

/// The prefix of the marker's name. The checksum of the backup follows.
const MARKER: &str = "kontiki-restoring-";

/// Uses the backup that `kontiki snapshot restore` has put into the directory.
pub(super) fn find_staged_backup(plan: &mut Plan) {
    let staged = plan.settings.data_dir.join(Archive::STAGED);
    if plan.options.disk.open(&staged, Access::Read).is_ok() {
        plan.settings.backup = Some(staged);
        plan.intent.has_backup = true;
        plan.intent.is_backup_staged = true;
    }
}

pub(super) async fn restore_host(
    plan: &Plan,
    backup: &Path,
    identity: Identity,
    founders: Membership,
) -> Result<(Wal, Recovered), StartError> {
    with_archive(plan, backup, move |it| {
        let Restoring { archive, dir, options, now } = it;
        it.create_marker().map_err(failed(dir))?;
        let root = archive.restore_root(dir, identity, &founders, *now, options);
        let (log, root) = root.map_err(restore_error)?;
        it.add_groups(log, &root)?;
        Wal::open(dir, root.identity.owner(), options).map_err(open_error)
    })
    .await
}

/// Adds the replicas to an existing log if its restore was interrupted.
pub(super) async fn finish_restore(plan: &Plan, found: Identity) -> Result<(), StartError> {
    let names = list_or_empty(&*plan.options.disk, &plan.settings.data_dir)
        .map_err(failed(&plan.settings.data_dir))?;
    let Some(marker) = names.into_iter().find(|it| it.starts_with(MARKER)) else {
        return Ok(());
    };
    let refusal = Kind::Backup.error(format!(
        "the restore of {} was interrupted; start with the same backup, or empty the directory",
        plan.settings.data_dir.display()
    ));
    let Some(backup) = &plan.settings.backup else { return Err(refusal) };
    with_archive(plan, backup, move |it| {
        if it.marker() != marker {
            return Err(refusal);
        }
        let (log, root) = Wal::open(&it.dir, found.owner(), &it.options).map_err(open_error)?;
        it.add_groups(log, &root)
    })
    .await
}

/// Removes the markers, and then the staged backup. Call this once the log is complete. `log_dir`
/// is the directory with its snapshots.
pub(super) fn remove_restore_files(plan: &Plan, log_dir: &Path) -> Result<(), StartError> {
    if plan.settings.own_log.is_some() {
        let dir = &plan.settings.data_dir;
        unused::clear(&*plan.options.disk, dir, log_dir).map_err(failed(dir))?;
    }
    let remove = |prefix| remove_all(&*plan.options.disk, &plan.settings.data_dir, prefix);
    [MARKER, Archive::STAGED]
        .into_iter()
        .try_for_each(remove)
        .map_err(failed(&plan.settings.data_dir))
}

async fn with_archive<T: Send + 'static>(
    plan: &Plan,
    backup: &Path,
    job: impl FnOnce(&Restoring) -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    let now = time_for_term().await;
    let dir = plan.settings.data_dir.clone();
    let backup = backup.to_owned();
    let options = plan.options.clone();
    let done = spawn_blocking(move || {
        let archive = Archive::open(&*options.disk, &backup).map_err(restore_error)?;
        job(&Restoring { archive, dir, options, now })
    });
    done.await.map_err(storage_error)?
}

struct Restoring {
    archive: Archive,
    dir: PathBuf,
    options: Options,
    now: Duration,
}

impl Restoring {
    fn marker(&self) -> String {
        format!("{MARKER}{:08x}", self.archive.check())
    }

    fn create_marker(&self) -> io::Result<()> {
        let disk = &*self.options.disk;
        disk.create_dir(&self.dir)?;
        remove_all(disk, &self.dir, MARKER)?;
        disk.create(&self.dir.join(self.marker()))?.sync_data()?;
        disk.sync_dir(&self.dir)
    }

    /// Restores the replicas. Every founder appends the same entry to the root, which assigns the
    /// groups to the new cluster.
    fn add_groups(&self, mut log: Wal, root: &Recovered) -> Result<(), StartError> {
        let Self { archive, now, .. } = self;
        let adoption =
            Registration::Restored { from: archive.cluster, cluster: root.identity.cluster_id };
        let entry = Control::Register(adoption).encode();
        archive.restore_groups(&mut log, root, entry, *now).map_err(storage_error)?;
        tracing::info!(identity = %root.identity, groups = archive.groups(), "restored all groups");
        log.close().map_err(storage_error)
    }
}

fn remove_all(disk: &dyn Disk, dir: &Path, prefix: &str) -> io::Result<()> {
    for name in list_or_empty(disk, dir)?.iter().filter(|it| it.starts_with(prefix)) {
        disk.remove(&dir.join(name))?;
        disk.sync_dir(dir)?;
    }
    Ok(())
}

fn failed(dir: &Path) -> impl FnOnce(io::Error) -> StartError {
    move |error| storage_error(format!("cannot use {}: {error}", dir.display()))
}
