//! [`HostError`]: the errors of a multi-Raft host's calls, such as creating, opening or moving a
//! group. The *root* in their messages is the group of all hosts.
//!
//! Most variants name the group or the host, and say what to do. A call that has timed out may
//! still take effect, but the calls are idempotent, so the caller repeats it. `with_hosts`
//! translates the member ids of hosts in an error to the ids that the operator has configured.

use kontiki_core::{Founding, GroupId};
use kontiki_driver::protocol::Registry;
use kontiki_driver::sessions::Answer;

use crate::engine::link::Link;
use crate::error::{ChangeMembershipError, RESTART, ReplicaDown, Retry, error_from};

/// The reason why a call of a [`Host`](crate::Host) has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HostError {
    /// The call names group 0.
    #[error("group 0 is the root; use Host::root, or another id")]
    Root,
    /// The hosts or the kind of a new group are invalid.
    #[error(
        "cannot create group {0}: give 1 to {hosts} different hosts, or none with \
         Builder::placement, and a kind of at most {kind} bytes",
        hosts = Founding::FOUNDERS_MAX,
        kind = Founding::KIND_BYTES_MAX
    )]
    InvalidGroup(GroupId),
    /// The call names a host that is not a member of the root.
    #[error(
        "there is no host {0}; correct the decimal id, or add it to the members of the root first"
    )]
    UnknownHost(u64),

    /// The group exists, and was created with other arguments.
    #[error(
        "group {group} was created on the hosts {hosts:?} with the kind {kind:?}; use these \
         arguments, or another id"
    )]
    Conflict {
        /// The group.
        group: GroupId,
        /// The hosts with which it was created.
        hosts: Vec<u64>,
        /// The kind with which it was created.
        kind: String,
    },
    /// The group exists, and began with another backup, or with none.
    #[error("group {0} exists, and began with another state; use an id that was never used")]
    OtherOrigin(GroupId),
    /// A restore was called on a host that is not to get a replica.
    #[error("cannot restore group {group} on host {host}; call this on one of the group's hosts")]
    NotAmongHosts {
        /// The group.
        group: GroupId,
        /// This host.
        host: u64,
    },
    /// A backup cannot be read or written.
    #[error("cannot restore or salvage group {group}: {reason}")]
    Backup {
        /// The group.
        group: GroupId,
        /// The cause.
        reason: String,
    },
    /// The `App` of the new group cannot read the backup. Nothing was changed.
    #[error(
        "cannot restore group {group}: its App cannot read this backup, which may be of another \
         App or of a later version ({}); correct the kind or the file, or upgrade this host",
        without_advice(.reason)
    )]
    UnfitBackup {
        /// The group.
        group: GroupId,
        /// The error of the decoder.
        reason: String,
    },
    /// The snapshot and the log of this host's replica yield no state.
    #[error(
        "cannot salvage group {group} on host {host}: {}; salvage a replica on another host, or \
         restore an earlier backup",
        without_advice(.reason)
    )]
    Unsalvageable {
        /// The group.
        group: GroupId,
        /// This host.
        host: u64,
        /// The cause.
        reason: String,
    },
    /// The group was created, but no host has a replica any more.
    #[error("{}", crate::error::lost(*.0))]
    Lost(GroupId),
    /// The root has registered as many ids as it may.
    #[error(
        "cannot register group {0}: the root group has reached its limit of {max} group ids, \
         which includes the ids of removed groups; use another set of hosts",
        max = Registry::IDS_MAX
    )]
    TooManyIds(GroupId),
    /// A host has removed its replica of this group, so the id cannot be created again.
    #[error(
        "host {host} has removed group {group}; use another id for a new group, and another host for a move"
    )]
    Removed {
        /// The group.
        group: GroupId,
        /// The host.
        host: u64,
    },
    /// A host has reached [`HostLimits::groups`](crate::host::HostLimits::groups).
    #[error(
        "host {host} has no room for group {group}: it has reached its limit of groups; choose \
         another host, or raise the limit with Builder::host_limits"
    )]
    TooManyGroups {
        /// The group.
        group: GroupId,
        /// The host.
        host: u64,
    },
    /// A host has no replica of the group.
    #[error(
        "host {host} has no replica of group {group}; use a host that has one (Host::locate and \
         kontiki status --groups list them)"
    )]
    NoReplica {
        /// The group.
        group: GroupId,
        /// The host.
        host: u64,
    },
    /// The target of a move has a replica of the group already.
    #[error("host {host} already has a replica of group {group}; choose another host")]
    HasReplica {
        /// The group.
        group: GroupId,
        /// The host.
        host: u64,
    },
    /// The group runs another `App` than the requested one.
    #[error(
        "group {group} of the kind {kind:?} does not run {requested}; open it with its own type"
    )]
    OtherApp {
        /// The group.
        group: GroupId,
        /// The kind with which it was created.
        kind: String,
        /// The name of the requested type.
        requested: &'static str,
    },
    /// The replica could not start, or has stopped. Its data is unchanged.
    #[error("the replica of group {group} on this host has failed: {reason}; {RESTART}")]
    Failed {
        /// The group.
        group: GroupId,
        /// The cause.
        reason: String,
    },
    /// The group has not changed its members.
    #[error(transparent)]
    Members(#[from] ChangeMembershipError),
    /// The call has timed out. It may still take effect.
    #[error(
        "a call for group {0} has timed out, and may still take effect; check that a majority of \
         the hosts and of the group runs, and repeat it"
    )]
    TimedOut(GroupId),
    /// This host has stopped.
    #[error("this host has stopped; use another one")]
    Stopped,
    /// The call would put a replica on a host that is being removed or replaced.
    #[error("host {0} is leaving the root, and takes no replica; choose another host")]
    Leaving(u64),
    /// Another call has cancelled the move, or has sent the replica elsewhere.
    #[error("the move of group {group} to host {host} was cancelled; check the group's members")]
    MoveCancelled {
        /// The group.
        group: GroupId,
        /// The target of the move.
        host: u64,
    },
    /// The replica is down. For a creation, no reachable host has a better one.
    #[error(transparent)]
    ReplicaDown(Box<ReplicaDown>),
    /// The call was passed to a host with a replica of the group, and has failed there.
    #[error("on host {host}: {reason}")]
    OnHost {
        /// The host.
        host: u64,
        /// Its error.
        reason: String,
    },
    /// This host, or the leader of the root, was started without placement.
    #[error("host {0} has no placement; start all hosts with Builder::placement")]
    NoPlacement(u64),
    /// The answer of a host cannot be read, because it runs another release of Kontiki.
    #[error("a host may run an earlier release of Kontiki; upgrade or remove it, and retry")]
    NotUpgraded,
    /// The group was never created, or was removed.
    #[error("{}", crate::error::no_group(*.0))]
    NoGroup(GroupId),
    /// A host cannot give up its remaining replicas, or pass on a vote, until the cause is corrected.
    #[error("the drain of host {host} cannot finish: {reason}")]
    CannotDrain {
        /// The host.
        host: u64,
        /// The cause.
        reason: String,
    },
    /// No backup of all groups was written, for this reason. An earlier file is unchanged.
    #[error("cannot back up all groups: {0}")]
    NoBackup(String),
}

error_from!(HostError);

impl HostError {
    /// Returns whether a retry is safe and useful. An error of another host has only its text, and
    /// counts as [`Retry::Never`].
    pub fn retry(&self) -> Retry {
        match self {
            Self::Members(error) => error.retry(),
            // The calls of a host are idempotent.
            Self::TimedOut(_) => Retry::Later,
            Self::Stopped | Self::Failed { .. } | Self::ReplicaDown(_) => Retry::Elsewhere,
            Self::Root
            | Self::InvalidGroup(_)
            | Self::UnknownHost(_)
            | Self::Conflict { .. }
            | Self::OtherOrigin(_)
            | Self::NotAmongHosts { .. }
            | Self::Backup { .. }
            | Self::UnfitBackup { .. }
            | Self::Unsalvageable { .. }
            | Self::Lost(_)
            | Self::TooManyIds(_)
            | Self::Removed { .. }
            | Self::TooManyGroups { .. }
            | Self::NoReplica { .. }
            | Self::HasReplica { .. }
            | Self::OtherApp { .. }
            | Self::Leaving(_)
            | Self::MoveCancelled { .. }
            | Self::OnHost { .. }
            | Self::NoPlacement(_)
            | Self::NotUpgraded
            | Self::NoGroup(_)
            | Self::CannotDrain { .. }
            | Self::NoBackup(_) => Retry::Never,
        }
    }

    /// Maps the host ids in this error.
    pub(super) fn with_hosts(mut self, rename: impl Fn(u64) -> u64) -> Self {
        let hosts = match &mut self {
            Self::Conflict { hosts, .. } => &mut hosts[..],
            Self::NotAmongHosts { host, .. }
            | Self::Unsalvageable { host, .. }
            | Self::Removed { host, .. }
            | Self::TooManyGroups { host, .. }
            | Self::NoReplica { host, .. }
            | Self::HasReplica { host, .. }
            | Self::MoveCancelled { host, .. }
            | Self::OnHost { host, .. }
            | Self::CannotDrain { host, .. }
            | Self::UnknownHost(host)
            | Self::Leaving(host)
            | Self::NoPlacement(host) => std::slice::from_mut(host),
            Self::ReplicaDown(down) => std::slice::from_mut(&mut down.host),
            _ => &mut [],
        };
        hosts.iter_mut().for_each(|host| *host = rename(*host));
        self
    }

    /// Waits until a replica has stopped. Returns its own failure, or else that of its host.
    pub(super) async fn of_stopped(replica: &Link<Answer>) -> Self {
        let reason = replica.stopped().await.to_string();
        replica.down().map_or(Self::Stopped, |down| Self::Failed { group: down.group, reason })
    }
}

/// Returns the cause in a message. The advice after it is for a running node, not for a backup.
pub(super) fn without_advice(message: &str) -> &str {
    message.split_once("; ").map_or(message, |(cause, _)| cause)
}
