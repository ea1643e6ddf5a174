//! Turns the cause of a failed bootstrap or join into a `StartError` with a kind and advice. The
//! decision is already made in `kontiki_driver::life`; this file only words it for the operator.
//!
//! Each message says what is wrong and what to do.

use kontiki_core::{Index, NodeId, RestoreError};
use kontiki_driver::life::{Cause, Need, Reply};

use super::facts::Discovery;
use super::settings::Settings;
use crate::error::{StartError, StartErrorKind as Kind};

pub(super) fn explain(cause: Cause, settings: &Settings, discovery: &Discovery) -> StartError {
    let dir = settings.data_dir.display();
    let no_log = |reason: String| {
        Kind::NoLog.error(format!(
            "{reason}; \
             restore the log there, or correct the data directory"
        ))
    };
    match cause {
        Cause::NothingRolledBack => {
            no_log(format!("this node is started as restored, but {dir} contains no log"))
        }
        Cause::NothingToRecover => no_log(format!(
            "this node is to recover its group, but {dir} contains no log, and no recovered group \
             answers"
        )),
        Cause::NothingToJoin => {
            no_log(format!("{dir} contains no log, and this node must not found a group"))
        }
        Cause::LostGroup { survivor } => StartError::settings(format!(
            "{dir} belongs to the lost group, which node {survivor:#} recovers; add this node to \
             the new group with an empty directory"
        )),
        Cause::StateAhead => {
            RestoreError::LogTooShort { last: Index::ZERO, needed: settings.applied }.into()
        }
        Cause::NoAddress(id) => StartError::settings(format!(
            "node {id:#} stopped before it had received its own address from the group; start it \
             with join, or with listen"
        )),
        Cause::Unreachable if discovery.has_mismatch => Kind::Unreachable.error(format!(
            "cannot join the group: {}; a server runs there, so check that this node has the secret or \
             the certificates of the members",
            discovery.failure
        )),
        Cause::Unreachable => {
            let failure =
                if discovery.replies.is_empty() { &discovery.failure } else { "it no longer answers" };
            let hint = match settings.backup {
                // A directory that has lost its log forbids bootstrapping too.
                Some(_) if settings.may_found => "use an empty directory to found a group from the backup, or ",
                Some(_) => "remove never_found to found a group from the backup, or ",
                None if settings.may_found => "",
                None => "remove never_found if this is the first start of the group, or ",
            };
            Kind::Unreachable
                .error(format!("cannot join the group: {failure}; {hint}pass the addresses of running members"))
        }
        Cause::NoHistory { peer } => Kind::Unreachable.error(format!(
            "cannot join the group: node {peer:#} has never heard from a leader, and both nodes were \
             started for an existing group; if the group is new, start its founders without never_found; \
             otherwise start the other members, and pass the addresses of running members"
        )),
        Cause::FoundedBefore => {
            let called = format!(
                "this node has begun with an empty directory, but a member of its group has called it, so \
                 it founds no second group; if that group was given up, stop its members and empty {dir}; \
                 to join it,"
            );
            if settings.seeds().is_empty() {
                // Without an address to ask, another start cannot help.
                Kind::DiskLost.error(format!("{called} list its members. \
             If its vote and its log are lost, replace it with a new member: call \
             `replace_member` on a running node, or start all nodes with `Builder::rejoin`"))
            } else {
                Kind::Unreachable.error(format!("{called} pass the addresses of running members"))
            }
        }
        Cause::OwnGroup { peer } => Kind::WrongOwner.error(format!(
            "{dir} holds a group that has only this node, but node {peer:#} at {} belongs to another \
             group, and two groups cannot be merged; to keep this node's group, take the others out of \
             its settings; to join the other group, use an empty directory",
            settings.seeds()
        )),
        Cause::WrongCluster(theirs) => Kind::WrongCluster.error(format!(
            "the group at {} has cluster id {theirs:x}, which the settings rule out; \
             correct the addresses or the cluster id",
            settings.seeds()
        )),
        Cause::NotExpected { reply, id, need } => {
            not_expected(settings, &discovery.replies[reply], id, need)
        }
    }
}

fn not_expected(settings: &Settings, group: &Reply, id: NodeId, need: Need) -> StartError {
    let Reply { cluster, node, .. } = group;
    match need {
        Need::Return => Kind::Removed.error(format!(
            "node {id:#} was removed from cluster {cluster:016x}, \
             and removed ids cannot be used again; add this node with another id and an empty directory"
        )),
        Need::Membership => Kind::NotMember.error(format!(
            "node {id:#} is not a member of cluster {cluster:016x}, according to node {node:#}. Stop \
             that node if its group was given up. Otherwise this node can only join: start all \
             nodes with Builder::auto_join, or, with Handle::change_membership, add it first"
        )),
        Need::Replacement => Kind::DiskLost.error(format!(
            "member {id:#} has already joined with another disk, says node {node:#}, and {} is \
             empty. Mount its volume, or stop that node if its group was given up. \
             If its vote and its log are lost, replace it with a new member: call \
             `replace_member` on a running node, or start all nodes with `Builder::rejoin`",
            settings.data_dir.display()
        )),
    }
}
