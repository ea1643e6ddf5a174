//! [`ReplicaDown`]: the error of one failed replica on a host that keeps running. It replaces
//! errors that are only its symptoms, such as "no leader".

use kontiki_core::{GroupId, Index, ReplicaId};

use super::{
    ChangeMembershipError, ExecuteError, NotExecuted, ProposeError, ReadError, SnapshotError,
    StopReason, TransferLeadershipError,
};

/// The advice for a replica that has failed.
pub(crate) const RESTART: &str =
    "use a replica on another host if there is one, or correct the cause and restart its host";

/// The replica of one group has stopped, could not start, or is damaged beyond repair. Its host
/// and the other groups are not affected. A retry on this replica fails too.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replica of group {group} on host {host} is down: {reason}")]
#[non_exhaustive]
pub struct ReplicaDown {
    /// The group.
    pub group: GroupId,
    /// The host.
    pub host: u64,
    /// The cause, and what to do.
    pub reason: String,
    /// True if the replica still runs, so that a member which it does not know could repair it.
    pub(crate) awaits_repair: bool,
}

impl ReplicaDown {
    pub(crate) fn new(replica: ReplicaId, reason: String) -> Box<Self> {
        let host = replica.member.host().get();
        Box::new(Self { group: replica.group, host, reason, awaits_repair: false })
    }

    pub(crate) fn stopped(replica: ReplicaId, reason: &StopReason) -> Box<Self> {
        let reason = match reason {
            StopReason::Shutdown => {
                "it was shut down; use a replica on another host if there is one, or restart its host".to_owned()
            }
            StopReason::Removed => "it was moved or removed; open the group on a host that has a \
                                    replica, or use Host::remote"
                .to_owned(),
            failure => format!("{failure}; {RESTART}"),
        };
        Self::new(replica, reason)
    }

    /// Describes a restored replica that no other voter can bring up to date.
    pub(crate) fn restored(replica: ReplicaId, is_sole_voter: bool) -> Box<Self> {
        let or = match is_sole_voter {
            true => "call Host::accept_loss to continue without them",
            false => "what Host::salvage saves",
        };
        let reason = format!(
            "its disk was restored from a copy, and the other voters may lack commands that it has \
             acknowledged since; restore a backup as a new group, or {or}"
        );
        Box::new(Self { awaits_repair: true, ..*Self::new(replica, reason) })
    }

    /// Describes a replica that was moving away when its successor was lost.
    pub(crate) fn left_behind(replica: ReplicaId) -> Box<Self> {
        let reason = "it was moved away, but no other host has the group; restore a backup, or what \
                      Host::salvage saves, as a new group";
        Box::new(Self { awaits_repair: true, ..*Self::new(replica, reason.to_owned()) })
    }

    /// Describes a replica that has missed the removal of its group.
    pub(crate) fn remnant(replica: ReplicaId) -> Box<Self> {
        let reason = "the group was removed on most of its hosts; call Host::remove on this host too, \
                      or restore what Host::salvage saves as a new group";
        Self::new(replica, reason.to_owned())
    }

    pub(crate) fn damaged(replica: ReplicaId, had: Index, has: Index) -> Box<Self> {
        let (loss, or_salvage) = match has {
            Index::ZERO => {
                (format!("damage to its snapshot or log has left none of its {had}"), "")
            }
            _ => (
                format!("damage has shortened its log from {had} to {has}"),
                ", or what Host::salvage saves,",
            ),
        };
        let reason = format!(
            "{loss} entries, and it knows no other member that has them; restart the host if its \
             disk has had read errors, or else restore a backup{or_salvage} as a new group"
        );
        Box::new(Self { awaits_repair: true, ..*Self::new(replica, reason) })
    }
}

/// An error that may be a mere symptom of a replica that is down.
pub(crate) trait Symptom: Sized {
    /// Returns the cause instead, if this error is such a symptom.
    fn caused_by(self, down: Box<ReplicaDown>) -> Self;
}

macro_rules! symptoms {
    ($($error:ident: $($variant:ident)|+),* $(,)?) => {$(
        impl Symptom for $error {
            fn caused_by(self, down: Box<ReplicaDown>) -> Self {
                match self {
                    $(Self::$variant { .. })|+ => Self::ReplicaDown(down),
                    other => other,
                }
            }
        }
    )*};
}

symptoms!(
    NotExecuted: Stopped | Unavailable | Overloaded | Behind,
    ProposeError: Stopped | NotLeader,
    ReadError: Stopped | NoLeader | TimedOut,
    ChangeMembershipError: Stopped | NotLeader,
    TransferLeadershipError: Stopped | NotLeader,
    SnapshotError: Stopped,
);

impl Symptom for ExecuteError {
    fn caused_by(self, down: Box<ReplicaDown>) -> Self {
        match self {
            Self::NotExecuted(reason) => reason.caused_by(down).into(),
            other => other,
        }
    }
}
