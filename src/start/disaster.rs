//! Starts a new group after the loss of an old one: from a backup, or from one surviving directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kontiki_core::{Membership, NodeId};
use kontiki_platform::{Platform, spawn_blocking};
use kontiki_storage::{
    Identity, OpenError, Options, Owner, RecoverError, Recovered, Restore, Wal, is_successor,
    recover_once,
};
use tokio::time::sleep;

use super::Builder;
use super::causes::{recover_error, restore_error, storage_error};
use crate::error::StartError;

/// The pause before the clock is read for the first term. The term grows by one in 100 ms, so it
/// then passes the first terms of a group that was restored or recovered a moment ago.
const CLOCK_PAUSE: Duration = Duration::from_millis(300);

/// The arguments of [`Builder::recover`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Recovery {
    survivor: u64,
    lost_cluster_id: u64,
}

/// Disasters.
impl Builder {
    /// Founds the group from a [backup](crate::machine::Handle::backup) instead of an empty state.
    /// Give all founders the same file and the same [`members`](Self::members). The setting is
    /// ignored if the directory contains a log, or if the node [joins](Self::join). It may stay: a node
    /// that loses its disk later is [replaced](Self::rejoin) like any other.
    ///
    /// The new group gets a cluster id of its own, which depends on the backup, the ids of the
    /// founders and the [given id](Self::cluster_id). It refuses the nodes of the old group. A
    /// founder with another backup or none stops once the group has a leader, and its next start joins
    /// the group. The fencing tokens are above those of the old group.
    ///
    /// Hosts also take a [backup of all groups](crate::Host::backup). Each voter of a group returns to its
    /// host if that is a founder, and otherwise goes to the founder with the fewest replicas.
    ///
    /// The file is verified before anything is changed. An interrupted start can be repeated.
    #[must_use]
    pub fn found_from_backup(mut self, backup: impl Into<PathBuf>) -> Self {
        self.backup = Some(backup.into());
        self
    }

    /// The earlier name of [`found_from_backup`](Self::found_from_backup).
    #[must_use]
    pub fn restore(self, backup: impl Into<PathBuf>) -> Self {
        self.found_from_backup(backup)
    }

    /// Makes the node `survivor` the only member of a new group, after the majority of the group
    /// `lost_cluster_id` is lost for good. **Commands that the survivor lacks are lost**, even
    /// acknowledged ones. The other members must never run again with their directories.
    ///
    /// The lost group's id is 0 unless you have [set one](Self::cluster_id), or the group was
    /// restored or recovered before; every node logs it at its start. The new group has another id,
    /// so the recovery happens once, even if the setting stays. Other nodes with this setting
    /// refuse to start with a directory of the lost group. With an empty directory, any node only
    /// joins the new group.
    #[must_use]
    pub fn recover(mut self, survivor: u64, lost_cluster_id: u64) -> Self {
        self.recovery = Some(Recovery { survivor, lost_cluster_id });
        self
    }

    /// Creates the log of a founder from a backup.
    pub(super) async fn restore_log(
        &self,
        backup: &Path,
        identity: Identity,
        founders: Membership,
        options: &Options,
    ) -> Result<(Wal, Recovered), StartError> {
        let now = time_for_term().await;
        let (dir, file, options) = (self.data_dir.clone(), backup.to_owned(), options.clone());
        let restored = spawn_blocking(move || {
            Wal::restore(&dir, identity, &founders, Restore::new(&file, now), &options)
        });
        let (log, recovered) = restored.await.map_err(storage_error)?.map_err(restore_error)?;
        tracing::info!(backup = %backup.display(), identity = %recovered.identity,
            last = ?recovered.snapshot, term = %recovered.hard_state.term, "restored a backup");
        Ok((log, recovered))
    }

    pub(super) fn is_survivor(&self) -> bool {
        self.recovery.is_some_and(|recovery| recovery.survivor == self.id)
    }

    pub(super) fn is_lost_cluster(&self, cluster_id: u64) -> bool {
        self.recovery.is_some_and(|recovery| recovery.lost_cluster_id == cluster_id)
    }

    /// Performs the recovery that the settings ask for, unless it is done. `found` is the identity
    /// of the log in the directory.
    pub(super) async fn recover_log(
        &self,
        found: Identity,
        id: NodeId,
        options: &Options,
    ) -> Result<(), StartError> {
        let Some(Recovery { survivor, lost_cluster_id }) = self.recovery else { return Ok(()) };
        if !self.is_survivor() {
            if found.cluster_id != lost_cluster_id {
                return Ok(());
            }
            return Err(StartError::Settings(format!(
                "{} belongs to the lost group, which node {survivor:#} recovers; add this node to \
                 the new group with an empty directory",
                self.data_dir.display()
            )));
        }
        let lost = Owner { cluster_id: lost_cluster_id, node_id: id };
        // The replacement of a survivor has a log that began in the new group.
        let has_rejoined = id.get() != self.id && is_successor(found.cluster_id, lost_cluster_id);
        let forced = match recover_once(&self.data_dir, lost, time_for_term().await, options) {
            Err(RecoverError::Open(OpenError::WrongOwner { .. })) if has_rejoined => None,
            forced => forced.map_err(recover_error)?,
        };
        match forced {
            Some(forced) => tracing::warn!(identity = %forced.identity, last = ?forced.last,
                dropped = ?Vec::from_iter(forced.dropped.iter().map(|node| format!("{node:#}"))),
                "recovered as the only member of a new group"),
            None => tracing::warn!(
                cluster_id = found.cluster_id,
                lost_cluster_id,
                "ignored recover: the log no longer belongs to the lost group"
            ),
        }
        Ok(())
    }
}

/// Returns the time since 1970, from which the first term of a new group is derived.
pub(super) async fn time_for_term() -> Duration {
    sleep(CLOCK_PAUSE).await;
    Platform::current().unix_time()
}
