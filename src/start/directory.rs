//! Performs the steps of a start that read or change the data directory.

use kontiki_core::{LogPosition, LogStore, Membership, NodeId, RepairTarget};
use kontiki_driver::life::OldLog;
use kontiki_storage::internal::set_aside_log;
use kontiki_storage::{Archive, Identity, Owner, Recovered, Wal};

use super::archive::restore_host;
use super::causes::{create_error, open_error, storage_error};
use super::disaster::restore_log;
use super::plan::{Plan, Program};
use crate::database::{FILE_NAME, OpenDatabase};
use crate::error::StartError;

/// An open log and its content.
pub(super) type OpenLog = (Wal, Recovered);

pub(super) fn identity(plan: &Plan) -> Result<Option<Identity>, StartError> {
    Wal::identity_in(&plan.settings.data_dir, &plan.options).map_err(open_error)
}

pub(super) fn open(plan: &Plan, cluster_id: u64, node_id: NodeId) -> Result<OpenLog, StartError> {
    Wal::open(&plan.settings.data_dir, Owner { cluster_id, node_id }, &plan.options)
        .map_err(open_error)
}

/// Creates the log of a founder, from the backup if there is one.
pub(super) async fn found(plan: &Plan) -> Result<OpenLog, StartError> {
    let founders = plan.founders()?.clone();
    let identity = new_identity(plan.intent.id, plan.intent.cluster_id.unwrap_or_default());
    match &plan.settings.backup {
        Some(backup)
            if plan.program == Program::Host && Archive::is_at(&*plan.options.disk, backup) =>
        {
            restore_host(plan, backup, identity, founders).await
        }
        Some(backup) => restore_log(plan, backup, identity, founders).await,
        None => create(plan, identity, &founders),
    }
}

/// Returns the log with which the member `id` joins a cluster.
pub(super) fn join(
    plan: &Plan,
    cluster_id: u64,
    id: NodeId,
    old: Option<(OldLog, OpenLog)>,
) -> Result<OpenLog, StartError> {
    let create = || create(plan, new_identity(id, cluster_id), &Membership::unknown());
    match old {
        None => create(),
        Some((OldLog::Keep, log)) => Ok(log),
        Some((OldLog::Delete { shared }, (log, _))) => {
            tracing::warn!(identity = %log.identity(), "deleting a log that was begun in vain");
            log.delete().map_err(storage_error)?;
            OpenDatabase::delete(&*plan.options.disk, &plan.settings.data_dir.join(FILE_NAME));
            expecting(create()?, shared)
        }
        Some((OldLog::SetAside, (log, _))) => {
            set_aside_log(log, &[FILE_NAME]).map_err(storage_error)?;
            create()
        }
    }
}

fn create(plan: &Plan, identity: Identity, members: &Membership) -> Result<OpenLog, StartError> {
    Wal::create(&plan.settings.data_dir, identity, members, &plan.options).map_err(create_error)
}

/// Notes that a new log lacks the entries up to `last`, so that its state machine may keep their effects.
fn expecting((mut log, mut recovered): OpenLog, last: LogPosition) -> Result<OpenLog, StartError> {
    if last > LogPosition::ZERO {
        let mut knowledge = log.knowledge();
        knowledge.repair_target = Some(RepairTarget { last });
        log.remember(&knowledge).map_err(storage_error)?;
        recovered.repair_target = knowledge.repair_target;
    }
    Ok((log, recovered))
}

/// Returns the identity of a new disk.
fn new_identity(node_id: NodeId, cluster_id: u64) -> Identity {
    Identity { cluster_id, node_id, incarnation: kontiki_platform::random().max(1) }
}
