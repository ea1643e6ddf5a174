//! Disaster recovery: backs up all groups, restores a group from a backup, and salvages a group
//! that has lost its quorum.
//!
//! A restored group starts on one host, with the backup as its snapshot. Its other replicas start
//! without a configuration, like new members, so none of them can lead without that state.

use std::path::Path;
use std::sync::Arc;

use kontiki_core::{GroupId, Index, ReplicaId, Snapshot};
use kontiki_driver::protocol::{SourceReader, Use};
use kontiki_driver::{App, Runner};
use kontiki_platform::Platform;
use kontiki_storage::internal::{Archive, copy_snapshot};
use kontiki_storage::{Backup, BackupError, Restore, SnapshotFile};

use super::Host;
use crate::clock::time_for_term;
use crate::engine::reads::Consistency;
use crate::error::ReadError;
use crate::host::backup;
use crate::host::backup::single::{Failure, Replayed, checksum, first_snapshot, replay, save};
use crate::host::error::HostError;
use crate::host::groups::creating::{self, ChosenBy, Reserved, check, founding, presence};
use crate::host::messages::Presence;
use crate::host::replicas::factory::Trial;

/// The most replays in one salvage. A replica that still runs may compact its log during each.
const REPLAYS_MAX: usize = 8;

/// Backups and disasters.
impl<R: App> Host<R> {
    /// Writes one backup of the root and of all other groups, on whichever hosts they are.
    /// [`Builder::found_from_backup`](crate::Builder::found_from_backup) founds a new cluster from the file.
    ///
    /// The backup has every command that was acknowledged before this call. It is consistent across
    /// groups: if it has a command, it also has every command that had returned before that one was
    /// called.
    ///
    /// All commands wait while the leaders of busy groups capture their states, for at most half the call
    /// timeout in each of three attempts. Writing has no timeout. The file is durable when the call
    /// returns, and replaces an earlier one atomically. Its directory must exist.
    ///
    /// # Errors
    /// [`HostError::NoBackup`] names a group without a leader, or another cause.
    #[doc(alias("consistent cut", "dump"))]
    pub async fn backup(&self, path: impl AsRef<Path>) -> Result<Backup, HostError> {
        let saving = backup::save(&self.service.local.cluster, path.as_ref().to_owned());
        self.root.link().platform.scope(Box::pin(saving)).await
    }

    /// Creates a group like [`create`](Self::create), from a [backup](crate::machine::Handle::backup)
    /// of a group or a node with the same `App`. Call it on one of the `hosts`, with an unused id.
    ///
    /// The group has the state and the active version of the backup. Its indexes continue, and its
    /// fencing tokens are above those of the old group. The call returns once a majority of the
    /// hosts has the state. Reading the file has no timeout.
    ///
    /// # Errors
    /// [`HostError::Backup`] if the file is not an intact backup, and [`HostError::UnfitBackup`] if
    /// the `App` of this `kind` cannot read it; both change nothing. Also those of `create`. After
    /// [`HostError::TimedOut`], repeat the call on this host.
    pub async fn restore(
        &self,
        group: GroupId,
        hosts: impl IntoIterator<Item = u64>,
        kind: &str,
        backup: impl AsRef<Path>,
    ) -> Result<(), HostError> {
        let local = &self.service.local;
        let path = backup.as_ref().to_owned();
        let hosts = hosts.into_iter().map(|host| local.cluster.present_id(host));
        let founding = founding(group, hosts, kind)?;
        if !founding.founders().contains(&local.cluster.this_host) {
            return Err(HostError::NotAmongHosts { group, host: self.root.status().given.id });
        }
        let now = self.root.link().platform.scope(Box::pin(time_for_term())).await;
        let (file, term) = self
            .blocking(group, move || {
                let disk = Platform::current().log_options().disk;
                if Archive::is_at(&*disk, &path) {
                    return Err(BackupError::OfAllGroups { file: path }.into());
                }
                let term =
                    Restore::new(&path, now).first_term(&Backup::verify_on(&*disk, &path)?)?;
                Ok((Arc::new(SnapshotFile::open_on(&*disk, &path)?), term))
            })
            .await?;
        self.try_backup(group, kind, &file).await?;
        let founding = founding.with_backup(checksum(&file));
        let reserved = local
            .cluster
            .in_time(group, creating::reserve(local, group, &founding, ChosenBy::Application))
            .await?;
        if let (Reserved::Exists, _) = reserved {
            return Ok(());
        }
        if let Presence::Absent { .. } =
            local.cluster.in_time(group, creating::find(local, group)).await?
        {
            let store =
                local.files.log.snapshots(ReplicaId { group, member: local.cluster.this_host });
            let snapshot = first_snapshot(group, &founding, &file);
            let (copied, created) = (snapshot.clone(), founding.clone());
            self.blocking(group, move || copy_snapshot(&*file, &*store, &copied)).await?;
            let restore = local.change(move |host| {
                presence(&created, host.restore(group, &created, snapshot, term))
            });
            check(
                group,
                &founding,
                local.cluster.this_host,
                &local.cluster.in_time(group, restore).await?,
            )?;
        }
        // A leader confirms a read only after it has committed an entry after the snapshot. That
        // proves that a majority has the state.
        let replica = local.cluster.in_time(group, local.started(group)).await?;
        let confirmed = async {
            loop {
                match replica.link.read(Consistency::Linearizable).await {
                    Ok(_) => return Ok(()),
                    Err(ReadError::Stopped) => return Err(HostError::Stopped),
                    Err(ReadError::ReplicaDown(down)) if !down.awaits_repair => {
                        return Err(HostError::of_stopped(&replica.link).await);
                    }
                    Err(_) => local.cluster.pause().await,
                }
            }
        };
        local.cluster.in_time(group, confirmed).await
    }

    /// Fails unless the `App` that the application chooses for this group reads the backup.
    async fn try_backup(
        &self,
        group: GroupId,
        kind: &str,
        file: &Arc<SnapshotFile>,
    ) -> Result<(), HostError> {
        let local = &self.service.local;
        let factory = local.call(|groups| Arc::clone(&groups.factory));
        let factory = local.cluster.in_time(group, factory).await?;
        let trial =
            Trial { group, kind: kind.into(), state: Box::new(SourceReader::new(file.clone())) };
        let verdict = self.blocking(group, move || Ok(trial.call(&*factory)?)).await?;
        verdict.map_err(|error| HostError::UnfitBackup { group, reason: error.to_string() })
    }

    /// Writes a backup from this host's replica alone, for a group whose majority is lost for good.
    /// [Restore](Self::restore) it as a new group, and [remove](Self::remove) the old one.
    ///
    /// **Commands that this replica lacks are missing**, even acknowledged ones, and uncommitted
    /// commands in its log are included. They are executed on `app`, an initial state as for
    /// [`Group::start`](crate::host::Group::start). The replica is not changed. The call has no
    /// timeout.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open), [`HostError::Unsalvageable`], and [`HostError::Backup`] if
    /// the file cannot be written.
    #[doc(alias("unsafe recovery", "quorum loss"))]
    pub async fn salvage<A: App>(
        &self,
        group: GroupId,
        app: A,
        path: impl AsRef<Path>,
    ) -> Result<Backup, HostError> {
        let node = self.open::<A>(group).await?;
        let path = path.as_ref().to_owned();
        let host = node.status().given.id;
        let unsalvageable = |reason| HostError::Unsalvageable { group, host, reason };
        let mut machine = self.blocking(group, move || Ok(Runner::new(app)?)).await?;
        for _ in 0..REPLAYS_MAX {
            let status = node.status();
            let replica = ReplicaId { group, member: status.id };
            let files = Arc::clone(&self.service.local.files);
            let membership = Arc::clone(&status.members.membership);
            let replayed = self.blocking(group, move || {
                machine.view().load(&files.states.database, replica, Use::Copy)?;
                Ok(replay(
                    machine,
                    &status,
                    files.log.reader(replica),
                    files.log.snapshots(replica),
                ))
            });
            match replayed.await?.map_err(|error| unsalvageable(error.to_string()))? {
                Replayed::Complete(last, state) => {
                    let snapshot = Snapshot { last, membership, membership_index: Index::ZERO };
                    return self.blocking(group, move || save(&snapshot, state, path)).await;
                }
                Replayed::Compacted(overtaken) => machine = overtaken,
            }
        }
        Err(unsalvageable(format!("its log was compacted during each of {REPLAYS_MAX} attempts")))
    }

    async fn blocking<T: Send + 'static>(
        &self,
        group: GroupId,
        job: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, HostError> {
        let done = self.root.link().platform.spawn_blocking(job).await;
        let done = done.unwrap_or_else(|error| Err(error.into()));
        done.map_err(|error| HostError::Backup { group, reason: error.to_string() })
    }
}
