//! The storage side of bootstrap: opens, creates or replaces the log in the data directory.
//!
//! With a user's log, the snapshots and tables are in a folder that is named after the
//! *incarnation* (the random disk id) of that log. No other log uses that name, and the folder
//! shows that the node has had a log.
//!
//! The start is refused if the directory belongs to the other kind of log (built-in, or the
//! user's). An empty log of the user's beside such a folder counts as lost, and must not bootstrap
//! a group. The exception is the [unused] folder of an interrupted restore.

use std::path::PathBuf;

use kontiki_core::{LogPosition, Membership, NodeId, RepairTarget, Saved};
use kontiki_driver::life::OldLog;
use kontiki_storage::internal::{Archive, list_or_empty};
use kontiki_storage::internal::{open_snapshots, set_aside_log};
use kontiki_storage::{Identity, Owner, Recovered, Wal};

use super::archive::restore_host;
use super::causes::{create_error, open_error, storage_error};
use super::disaster::{restore_beside_own_log, restore_log};
use super::log::Log;
use super::own_log::OwnLog;
use super::plan::{Plan, Program};
use super::unused::{self, OWN_LOG_FOLDER};
use crate::database::{FILE_NAME, OpenDatabase};
use crate::error::{StartError, StartErrorKind as Kind};

/// An open log and its content.
pub(super) type OpenLog = (Log, Recovered);

/// The storage of a node, until its log is open.
#[derive(Default)]
pub(super) struct Directory {
    /// The user's log, and its content unless it was never created.
    own: Option<(OwnLog, Option<Recovered>)>,
    /// The error for a new group, if the user's log is empty although the node has had one.
    pub(super) lost_log: Option<StartError>,
}

impl Directory {
    /// Looks for a log, and returns its identity. Refuses the directory of the other kind of log.
    pub(super) fn find(plan: &Plan) -> Result<(Self, Option<Identity>), StartError> {
        let dir = plan.settings.data_dir.display();
        let built_in = identity(plan)?;
        let Some(own) = &plan.settings.own_log else {
            if built_in.is_none()
                && let Some(folder) = find_folder(plan, |_, _| true)?
            {
                return Err(StartError::settings(format!(
                    "{dir} contains {folder}, so its node has a log of its own; pass that to \
                     Builder::log, or choose another directory"
                )));
            }
            return Ok((Self::default(), built_in));
        };
        if built_in.is_some() {
            return Err(StartError::settings(format!(
                "{dir} contains a built-in log, which Builder::log would ignore; \
                 leave that setting out, or replace this member by one with an empty directory"
            )));
        }
        let (log, recovered) = own.open()?;
        let found = recovered.as_ref().map(|recovered| recovered.identity);
        // An unused folder counts only beside the log that was created for it.
        let own_folder = found.map(folder_name);
        let folder = find_folder(plan, |folder, names| {
            own_folder.as_deref() == Some(folder) || !unused::is_marked(folder, names)
        })?;
        if plan.intent.has_backup && found.is_some() && folder.is_none() {
            return Err(StartError::settings(format!(
                "{dir} is ready for a restore, but the log of Builder::log is not empty; pass an empty \
                 log, or the directory that belongs to this one"
            )));
        }
        let lost_log = folder.filter(|_| found.is_none()).map(|folder| {
            Kind::NoLog.error(format!(
                "the log of Builder::log is empty, but {dir} contains {folder} of an earlier one; to \
                 give up its group, delete that folder; otherwise \
             restore the log there, or correct the data directory"
            ))
        });
        Ok((Self { own: Some((log, recovered)), lost_log }, found))
    }

    pub(super) fn open(
        &mut self,
        plan: &Plan,
        cluster_id: u64,
        node_id: NodeId,
    ) -> Result<OpenLog, StartError> {
        let expected = Owner { cluster_id, node_id };
        let Some((log, recovered)) = self.own.take() else {
            let opened = Wal::open(&plan.settings.data_dir, expected, &plan.options);
            return opened.map(built_in).map_err(open_error);
        };
        let recovered = recovered.expect("only an existing log is opened");
        let found = recovered.identity.owner();
        if found != expected {
            return Err(Kind::WrongOwner.error(format!(
                "the log of Builder::log belongs to {found}, not to {expected}; correct the ids, or \
                 give this node a log of its own"
            )));
        }
        with_folder(plan, log, recovered)
    }

    /// Bootstraps a group: creates the log of a founder, from the backup if there is one.
    pub(super) async fn found(&mut self, plan: &Plan) -> Result<OpenLog, StartError> {
        let founders = plan.founders()?.clone();
        let identity = new_identity(plan.intent.id, plan.intent.cluster_id.unwrap_or_default());
        if let Some(backup) = &plan.settings.backup
            && let Some((mut log, _)) = self.own.take()
        {
            // The snapshot comes first, so that a log never lacks it.
            let dir = folder(plan, identity);
            let (identity, saved) =
                restore_beside_own_log(plan, backup, dir, identity, founders.clone()).await?;
            let recovered = log.create(identity, &founders, &saved)?;
            return with_folder(plan, log, recovered);
        }
        match &plan.settings.backup {
            Some(backup)
                if plan.program == Program::Host && Archive::is_at(&*plan.options.disk, backup) =>
            {
                restore_host(plan, backup, identity, founders).await.map(built_in)
            }
            Some(backup) => restore_log(plan, backup, identity, founders).await.map(built_in),
            None => self.create(plan, identity, &founders),
        }
    }

    /// Returns the log with which the member `id` joins a cluster.
    pub(super) fn join(
        &mut self,
        plan: &Plan,
        cluster_id: u64,
        id: NodeId,
        old: Option<(OldLog, OpenLog)>,
    ) -> Result<OpenLog, StartError> {
        let mut lacks = LogPosition::ZERO;
        match old {
            None => {}
            Some((OldLog::Keep, log)) => return Ok(log),
            Some((OldLog::Delete { shared }, (log, recovered))) => {
                tracing::warn!(identity = %recovered.identity,
                    "deleting a provisional log that the group will never count");
                let tables = log.dir().join(FILE_NAME);
                match log {
                    Log::BuiltIn(log) => log.delete().map_err(storage_error)?,
                    Log::Own { log, .. } => self.own = Some((log, None)),
                }
                OpenDatabase::delete(&*plan.options.disk, &tables);
                lacks = shared;
            }
            Some((OldLog::SetAside, (log, _))) => {
                let Log::BuiltIn(log) = log else { unreachable!("the settings were refused") };
                set_aside_log(*log, &[FILE_NAME]).map_err(storage_error)?;
            }
        }
        expecting(self.create(plan, new_identity(id, cluster_id), &Membership::unknown())?, lacks)
    }

    fn create(
        &mut self,
        plan: &Plan,
        identity: Identity,
        members: &Membership,
    ) -> Result<OpenLog, StartError> {
        let Some((mut log, _)) = self.own.take() else {
            let created = Wal::create(&plan.settings.data_dir, identity, members, &plan.options);
            return created.map(built_in).map_err(create_error);
        };
        let recovered = log.create(identity, members, &Saved::first_start(members.clone()))?;
        with_folder(plan, log, recovered)
    }
}

/// Returns the identity of the built-in log.
pub(super) fn identity(plan: &Plan) -> Result<Option<Identity>, StartError> {
    Wal::identity_in(&plan.settings.data_dir, &plan.options).map_err(open_error)
}

fn built_in((log, recovered): (Wal, Recovered)) -> OpenLog {
    (Log::BuiltIn(Box::new(log)), recovered)
}

fn with_folder(plan: &Plan, log: OwnLog, recovered: Recovered) -> Result<OpenLog, StartError> {
    let cluster_id = recovered.identity.cluster_id;
    let dir = folder(plan, recovered.identity);
    let snapshots = open_snapshots(plan.options.disk.clone(), &dir, cluster_id, recovered.snapshot);
    Ok((Log::Own { log, snapshots: snapshots.map_err(storage_error)?, dir }, recovered))
}

fn folder(plan: &Plan, identity: Identity) -> PathBuf {
    plan.settings.data_dir.join(folder_name(identity))
}

fn folder_name(identity: Identity) -> String {
    format!("{OWN_LOG_FOLDER}{:016x}", identity.incarnation)
}

/// Returns the name of a folder for a user's log. `counts` gets the name of each folder, and all
/// names in the data directory.
fn find_folder(
    plan: &Plan,
    counts: impl Fn(&str, &[String]) -> bool,
) -> Result<Option<String>, StartError> {
    let dir = &plan.settings.data_dir;
    let names = list_or_empty(&*plan.options.disk, dir)
        .map_err(|error| storage_error(format!("cannot list {}: {error}", dir.display())))?;
    let folders = names.iter().filter(|name| name.starts_with(OWN_LOG_FOLDER));
    Ok(folders.filter(|folder| counts(folder, &names)).min().cloned())
}

/// Notes that a new log lacks the entries up to `last`, so that its state machine may keep their effects.
fn expecting((mut log, mut recovered): OpenLog, last: LogPosition) -> Result<OpenLog, StartError> {
    if last > LogPosition::ZERO {
        let mut knowledge = log.knowledge();
        knowledge.repair_target = Some(RepairTarget { last });
        log.remember(&knowledge)?;
        recovered.repair_target = knowledge.repair_target;
    }
    Ok((log, recovered))
}

/// Returns the identity of a new disk.
fn new_identity(node_id: NodeId, cluster_id: u64) -> Identity {
    Identity { cluster_id, node_id, incarnation: kontiki_platform::random().max(1) }
}
