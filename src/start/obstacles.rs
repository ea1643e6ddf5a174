//! Turns the cause of a failed bootstrap or join into a `StartError` with a kind and advice.

use kontiki_core::{Index, NodeId, RestoreError};
use kontiki_driver::life::{Answer, Need, Obstacle};

use super::facts::Survey;
use super::settings::Settings;
use crate::error::{StartError, StartErrorKind as Kind, advice};

pub(super) fn explain(obstacle: Obstacle, settings: &Settings, survey: &Survey) -> StartError {
    let dir = settings.data_dir.display();
    let no_log = |reason: String| Kind::NoLog.error(format!("{reason}; {}", advice::NO_LOG));
    match obstacle {
        Obstacle::NothingRolledBack => {
            no_log(format!("this node is started as restored, but {dir} contains no log"))
        }
        Obstacle::NothingToRecover => no_log(format!(
            "this node is to recover its group, but {dir} contains no log, and no recovered group \
             answers"
        )),
        Obstacle::NothingToJoin => {
            no_log(format!("{dir} contains no log, and this node must not found a group"))
        }
        Obstacle::LostGroup { survivor } => StartError::Settings(format!(
            "{dir} belongs to the lost group, which node {survivor:#} recovers; add this node to \
             the new group with an empty directory"
        )),
        Obstacle::StateAhead => {
            RestoreError::LogTooShort { last: Index::ZERO, needed: settings.applied }.into()
        }
        Obstacle::NoAddress(id) => StartError::Settings(format!(
            "node {id:#} stopped before it had received its own address from the group; start it \
             with join, or with listen"
        )),
        Obstacle::Unreachable => {
            let failure =
                if survey.answers.is_empty() { &survey.failure } else { "it no longer answers" };
            let hint = match settings.backup {
                // A directory that has lost its log forbids bootstrapping too.
                Some(_) if settings.may_found => "use an empty directory to found a group from the backup, or ",
                Some(_) => "remove never_found to found a group from the backup, or ",
                None => "",
            };
            Kind::Unreachable
                .error(format!("cannot join the group: {failure}; {hint}{}", advice::UNREACHABLE))
        }
        Obstacle::NoHistory { witness } => Kind::Unreachable.error(format!(
            "cannot join the group: node {witness:#} has never heard from a leader, and both nodes were \
             started for an existing group; if the group is new, start node {witness:#} as a founder; \
             otherwise start the other members, and {}",
            advice::UNREACHABLE
        )),
        Obstacle::WrongCluster(theirs) => Kind::WrongCluster.error(format!(
            "the group at {} has cluster id {theirs:x}, which the settings rule out; {}",
            settings.seeds(),
            advice::WRONG_CLUSTER
        )),
        Obstacle::NoPlace { answer, id, need } => {
            no_place(settings, &survey.answers[answer], id, need)
        }
    }
}

fn no_place(settings: &Settings, group: &Answer, id: NodeId, need: Need) -> StartError {
    let Answer { cluster, node, .. } = group;
    match need {
        Need::Return => Kind::Removed.error(format!(
            "node {id:#} was removed from cluster {cluster:016x}, {}",
            advice::REMOVED
        )),
        Need::Place => Kind::NotMember.error(format!(
            "node {id:#} is not a member of cluster {cluster:016x}, according to node {node:#}. Stop \
             that node if its group was given up. Otherwise this node can only join: start all \
             nodes with Builder::auto_join, or, with Handle::change_membership, {}",
            advice::NOT_MEMBER
        )),
        Need::Replacement => Kind::DiskLost.error(format!(
            "member {id:#} has already joined with another disk, says node {node:#}, and {} is \
             empty. Mount its volume, or stop that node if its group was given up. {}",
            settings.data_dir.display(),
            advice::DISK_LOST
        )),
    }
}
