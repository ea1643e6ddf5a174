//! The errors of calls on a node, one enum per operation, and [`Error`], into which they convert.
//!
//! Each variant says what to do next, and whether the call has taken effect. A command has one of
//! three outcomes: it was executed, it was certainly not executed, or the outcome is unknown. After
//! an unknown outcome, a retry may execute the command twice, unless it has an idempotency key. A
//! read changes nothing, so it can always be retried. The method `retry` of an error sums that up.

mod down;
mod hosted;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) mod query;
mod retry;
mod start;

use std::fmt;

use kontiki_core::{ChangeError, GroupId, Index, NodeId};
use kontiki_driver::Rejected;
use kontiki_driver::codec::CodecError;

#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) use down::RESTART;
pub use down::ReplicaDown;
pub(crate) use down::Symptom;
pub(crate) use hosted::NamesMember;
pub use retry::Retry;
pub use start::*;

/// Any error of this crate, for functions that pass errors on. `Debug` prints a sentence with all
/// causes, so `main` may return it.
///
/// ```no_run
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter;
/// # impl kontiki::App for Counter {
/// #     type Command = ();
/// #     type Response = ();
/// #     fn apply(&mut self, _: &kontiki::Context, _: ()) {}
/// # }
/// #[tokio::main]
/// async fn main() -> Result<(), kontiki::Error> {
///     let node = kontiki::Node::builder(1).start(Counter::default()).await?;
///     node.execute(()).await?;
///     Ok(())
/// }
/// ```
pub struct Error(pub(crate) Box<dyn std::error::Error + Send + Sync>);

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_with_causes(self, f)
    }
}

/// Writes an error and all its causes as one sentence.
fn write_with_causes(error: &dyn std::error::Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(f, "{error}")?;
    let mut cause = error.source();
    while let Some(error) = cause {
        write!(f, ": {error}")?;
        cause = error.source();
    }
    Ok(())
}

macro_rules! error_from {
    ($($error:ty),* $(,)?) => {$(
        impl From<$error> for $crate::error::Error {
            fn from(error: $error) -> Self {
                Self(Box::new(error))
            }
        }
    )*};
}

error_from!(
    StartError,
    ActivateError,
    ExecuteError,
    ProposeError,
    ReadError,
    ChangeMembershipError,
    TransferLeadershipError,
    NotExecuted,
    Refused,
    ReplicaDown,
    SnapshotError,
    StopReason,
    CodecError,
    ChangeError,
    kontiki_core::ConfigError,
    kontiki_core::MembershipDecodeError,
    Rejected,
    kontiki_driver::sessions::DamagedSessions,
    std::io::Error,
);
#[cfg(feature = "wal")]
error_from!(kontiki_storage::BackupError);
#[cfg(feature = "tls")]
error_from!(kontiki_grpc::kontiki_tls::TlsError, kontiki_grpc::SecretError);

pub(crate) use error_from;

/// The reason why a command has no response. Each variant says whether the command was executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[doc(alias = "ClientWriteError")]
pub enum ExecuteError {
    /// The command was not executed, and no node will execute it.
    #[error(transparent)]
    NotExecuted(#[from] NotExecuted),
    /// The command may have been executed, or may still be: there was no response before the call
    /// timed out or the node stopped. Retry only if executing it twice does no harm, or if the
    /// command [has a key](crate::Node::execute_with_key).
    #[error(
        "the outcome is unknown: the command may have been executed, or may still be; retry only \
         if executing it twice does no harm"
    )]
    #[doc(alias("ambiguous", "indeterminate"))]
    Unknown,
    /// The command was executed, but its response cannot be decoded. Check that the type of the
    /// response is decoded as it is encoded, and that all nodes run the same version.
    #[error("the command was executed, but its response is lost")]
    Executed(#[source] CodecError),
}

/// The reason why a command was not executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotExecuted {
    /// No leader could take the command before the call timed out: none was elected or reachable,
    /// or the leader changed. Retry.
    #[error(
        "the command was not executed: no leader could take it before the call timed out; check \
         that a majority of the nodes is running and reachable from here, and retry"
    )]
    Unavailable,
    /// The command is larger than an entry of the log may be. Make it smaller, or raise
    /// `entry_bytes_max` on all nodes.
    #[error("the command was not executed: it is larger than entry_bytes_max; make it smaller")]
    TooLarge,
    /// All nodes reject the command; it would be rejected again.
    #[error(transparent)]
    #[doc(alias = "poison command")]
    Rejected(Rejected),
    /// Serde cannot serialize the command.
    #[error("the command was not executed: it cannot be encoded")]
    Encode(#[source] CodecError),
    /// This node has stopped. Use another one.
    #[error("the command was not executed: this node has stopped; use another one")]
    Stopped,
    /// There is a leader, but the call timed out behind earlier commands. Retry later, with fewer
    /// calls at a time.
    #[error(
        "the command was not executed: the group is overloaded, and the call timed out behind \
         earlier commands; retry later, with fewer calls at a time"
    )]
    #[doc(alias("backpressure", "load shedding"))]
    Overloaded,
    /// The command belongs to a [version](crate::App::version_of) that the group has not activated.
    /// Upgrade all members, and [activate](crate::Node::activate_version) it.
    #[error(
        "the command was not executed: it needs version {needed}, but version {active} is active; \
         upgrade all members, and activate it"
    )]
    Inactive {
        /// The version of the command.
        needed: u32,
        /// The version that the group has activated.
        active: u32,
    },
    /// A member runs a release that cannot decode all of the command. Upgrade that member. If the command only
    /// has the default of a new field, leave that out with `#[serde(skip_serializing_if)]` instead.
    #[error(
        "the command was not executed: node {node:#} cannot read it ({reason}); upgrade that node"
    )]
    Unreadable {
        /// The member, or its host.
        node: NodeId,
        /// The error of its decoder.
        reason: String,
    },
    /// The state of this node differs from the group's. The text says where, and what to do.
    #[error("the command was not executed: {0}")]
    Diverged(String),
    /// A remote call names a group that was never created, or was removed.
    #[error("the command was not executed: {}", no_group(*.0))]
    NoGroup(GroupId),
    /// A remote call names another `App` than the group runs.
    #[error("the command was not executed: group {group} runs {app}; call it with that type")]
    OtherApp {
        /// The group.
        group: GroupId,
        /// The name of its `App`.
        app: String,
    },
    /// A remote call names a group of which no host has a replica any more.
    #[error("the command was not executed: {}", lost(*.0))]
    Lost(GroupId),
    /// On a host, the replica of this group is down. A remote call has found no other one.
    #[error("the command was not executed: {0}")]
    ReplicaDown(Box<ReplicaDown>),
    /// This node is still replaying its log, or catching up with the leader. Use another one, or retry.
    #[error(
        "the command was not executed: this node is behind its group, and has applied entry \
         {applied} of at least {committed}; use another node, or retry when it has caught up"
    )]
    #[non_exhaustive]
    Behind {
        /// The last index that this node has applied.
        applied: Index,
        /// The last index that this node knows to be committed.
        committed: Index,
    },
    /// The nodes refuse a caller that is no member, or its command. The text says what to do.
    #[error("the command was not executed: {0}")]
    Refused(String),
    /// The members that could take the command run, but this process cannot connect to them. The text has
    /// each with the cause, such as a mistake with TLS or a load balancer in the way.
    #[error("the command was not executed, because running members cannot be reached: {0}")]
    Unreachable(String),
    /// The group is new, and its first election needs these founders too. Start them, and retry.
    #[error(
        "the command was not executed: a new group needs all of its founders, and waits for {}; start \
         them, check their addresses, and retry",
        nodes(.0)
    )]
    AwaitsFounders(Vec<NodeId>),
    /// An earlier command of the [stream](crate::Node::execute_stream) has failed. Continue in a new stream.
    #[error("the command was not executed: an earlier command of its stream has failed")]
    Interrupted,
    /// The [key](crate::Node::execute_with_key) is empty, or longer than 128 bytes.
    #[error("the command was not executed: its key must have 1 to 128 bytes")]
    InvalidKey,
    /// An earlier call with this key **was executed**, with another command. If this call repeats that one,
    /// a new key would execute it twice. [`execute_request`](crate::Node::execute_request) recognises a
    /// repetition whose command was built anew.
    #[error(
        "the key was already executed, with another command or request, so this call had no effect; to get \
         the first response, repeat the first call exactly, and use execute_request for commands that \
         contain times or random numbers"
    )]
    KeyReused,
    /// The keys have reached [their limit](crate::App::KEY_MEMORY_BYTES). Retry when some have expired.
    #[error(
        "the command was not executed: the memory for idempotency keys is full; retry later, \
         raise Builder::key_memory_bytes, or lower App::KEY_RETENTION"
    )]
    KeysFull,
    /// The call needs a feature that a member may lack: it runs the previous release of Kontiki. Upgrade or
    /// remove that member.
    #[error(
        "the command was not executed: it needs this release of Kontiki on all members; upgrade or \
         remove the others, and retry"
    )]
    NotUpgraded,
}

pub(crate) fn lost(group: GroupId) -> String {
    format!(
        "no host has a replica of group {group}: its hosts have left the root, were replaced or \
         restored, or have removed it; restore a backup of it under another id"
    )
}

pub(crate) fn no_group(group: GroupId) -> String {
    match group {
        GroupId::ROOT => "group 0 is the root; call it through Host::root".to_owned(),
        _ => {
            format!("group {group} was never created, or was removed; correct the id, or create it")
        }
    }
}

/// The reason why a version was not activated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ActivateError {
    /// These members run an earlier version, or have not reported theirs. Upgrade or remove them.
    #[error("cannot activate version {version}: {}; upgrade or remove them", behind(.members))]
    Behind {
        /// The requested version.
        version: u32,
        /// Each member or its host, with the version that it has last reported.
        members: Vec<(NodeId, Option<u32>)>,
    },
    /// A later version is active. A version cannot be deactivated.
    #[error("version {active} is active, and cannot be taken back; release a later version")]
    Superseded {
        /// The version that the group has activated.
        active: u32,
    },
    /// The group did not answer. The call can always be retried.
    #[error("cannot activate the version")]
    Call(#[from] ExecuteError),
}

fn behind(members: &[(NodeId, Option<u32>)]) -> String {
    let describe = |(node, version): &(NodeId, Option<u32>)| match version {
        Some(version) => format!("node {node:#} runs version {version}"),
        None => format!("node {node:#} has not reported its version"),
    };
    members.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// The reason why a proposal has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// The command was not executed: no leader was found before the call timeout, or this node does
    /// not forward proposals. Use the leader, or retry later.
    #[error("this node is not the leader{}", known(.leader))]
    #[doc(alias("ForwardToLeader", "ErrNotLeader"))]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The command was not executed. The reason says whether to retry.
    #[error("the command was not executed: {0}")]
    Refused(Refused),
    /// The command may have been executed, or may be executed later. Check the state before
    /// retrying, unless executing it twice does no harm.
    #[error("the outcome is unknown: the leader changed, the node stopped, or the call timed out")]
    Unknown,
    /// The command was not executed, because this node has stopped. Use another node.
    #[error("this node has stopped; use another one")]
    Stopped,
    /// The command was not executed, because the replica of this group on a host is down.
    #[error(transparent)]
    ReplicaDown(Box<ReplicaDown>),
}

/// The reason why a proposal was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Too many bytes are waiting to be committed. Retry later.
    #[error("too many bytes are waiting to be committed; try again later")]
    Overloaded,
    /// The command exceeds `entry_bytes_max`. Make it smaller.
    #[error("it is larger than entry_bytes_max; make it smaller")]
    TooLarge,
    /// Another entry was committed in its place, and the call timed out before the command could be
    /// proposed again. Retry.
    #[error("another entry was committed in its place; try again")]
    Superseded,
    /// The leader was transferring its leadership until the call timed out. Retry.
    #[error("the leader is transferring its leadership; try again")]
    Transferring,
}

/// The reason why a read failed. Reads change nothing, so a retry does no harm.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// No leader confirmed the read before the call timed out. Retry when there is a leader.
    #[error("no leader can confirm the read{}", known(.leader))]
    NoLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Too many reads are waiting. Retry later.
    #[error("too many reads are waiting; try again later")]
    Overloaded,
    /// The call timed out, because this node's state machine is behind or hangs. Use another node.
    #[error("the read timed out: this node's state machine is behind or hangs; use another node")]
    TimedOut,
    /// The group has not committed the index of a [stale](crate::Consistency::Stale) read, so no command
    /// or read of this group has returned that index. Discard it.
    #[error(
        "the read asks for entry {at_least}, but the group has committed only up to {committed}; the \
         index is from before a restore or a recovery, or from another group, so read without it"
    )]
    UnknownIndex {
        /// The index of the read.
        at_least: Index,
        /// The commit index that the leader has confirmed during the call.
        committed: Index,
    },
    /// This node has stopped. Use another one.
    #[error("this node has stopped; use another one")]
    Stopped,
    /// The state of this node differs from the group's. The text says where, and what to do.
    #[error("this node does not serve: {0}")]
    Diverged(String),
    /// On a host, the replica of this group is down.
    #[error(transparent)]
    ReplicaDown(Box<ReplicaDown>),
}

/// The reason why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeMembershipError {
    /// The members were not changed: no leader was found before the call timed out. Use the leader,
    /// or retry later.
    #[error("only the leader can change the members{}", known(.leader))]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The members were not changed. The reason says what to do.
    #[error(transparent)]
    Refused(ChangeError),
    /// The members were not changed: too many bytes are waiting to be committed, or the leader is
    /// transferring its leadership. Retry later.
    #[error("the leader is busy; try again later")]
    Busy,
    /// The change may have been made, or may be made later. Check the members before retrying.
    #[error("the outcome is unknown: the leader changed, the node stopped, or the call timed out")]
    Unknown,
    /// The members were not changed, because this node has stopped. Use another node.
    #[error("this node has stopped; use another one")]
    Stopped,
    /// The members of the root were not changed, because a host that would leave has replicas. Move
    /// or remove them first.
    #[error(
        "host {host} still has replicas ({replicas}, the first of group {first}), and would stop \
         for good; move them with Host::move_replica, or delete them with Host::remove"
    )]
    HostInUse {
        /// The host.
        host: u64,
        /// The number of its replicas.
        replicas: u64,
        /// The lowest id of their groups.
        first: GroupId,
    },
    /// The members were not changed, because the replica of this group on a host is down.
    #[error(transparent)]
    ReplicaDown(Box<ReplicaDown>),
    /// The members of the root were not changed, because a host that would leave does not answer, and
    /// a group has no majority without it. Retry when it answers, or accept the loss with
    /// [`force`](kontiki_core::ChangeSet::force).
    #[error(
        "host {host} does not answer, and may have the only replica of group {group}, or one \
         that its majority needs; retry when the group's hosts answer, or accept the loss: remove \
         it with `ChangeSet::force` or --force"
    )]
    HostSilent {
        /// The host.
        host: u64,
        /// The lowest id of the groups without a majority that answers.
        group: GroupId,
    },
}

/// The reason why a leadership transfer failed. The leader stays, unless another one was elected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferLeadershipError {
    /// No leader was found before the call timed out. Use the leader, or retry later.
    #[error("only the leader can transfer leadership{}", known(.leader))]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The node is not a member.
    #[error("there is no member {0:#}")]
    UnknownMember(NodeId),
    /// The member does not vote, so it cannot lead. Promote it first.
    #[error("member {0:#} does not vote, so it cannot lead; promote it first")]
    NotVoter(NodeId),
    /// The member does not answer, its log is not up to date, or its state machine is behind those of
    /// the others. Retry when it has caught up.
    #[error("member {0:#} does not answer, or has not caught up; try again when it has")]
    Lags(NodeId),
    /// Another transfer is in progress. Retry when it has ended.
    #[error("another leadership transfer is in progress; try again when it has ended")]
    InProgress,
    /// No other voter is able to lead. Retry when one has caught up.
    #[error("no other voter is running and has caught up; try again when one has")]
    NoSuitableVoter,
    /// The member did not win an election in time. Retry, or choose another member.
    #[error("member {0:#} did not win an election in time; try again, or choose another member")]
    Failed(NodeId),
    /// The leader has too many open requests. Retry later.
    #[error("the leader is busy; try again later")]
    Busy,
    /// The outcome is unknown, because the call timed out. Check which node is the leader.
    #[error("the transfer timed out; check which node is the leader")]
    TimedOut,
    /// This node has stopped, perhaps during the transfer. Check which node is the leader.
    #[error("this node has stopped; use another one")]
    Stopped,
    /// On a host, the replica of this group is down, perhaps since the transfer began.
    #[error(transparent)]
    ReplicaDown(Box<ReplicaDown>),
}

/// The reason why no snapshot was taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// Nothing was applied after the last snapshot, so that one is up to date.
    #[error(
        "the last snapshot is up to date: it ends at index {last}, and nothing was applied since"
    )]
    NothingNew {
        /// The index of the last entry in the last snapshot.
        last: Index,
    },
    /// The state machine could not be captured, or the file could not be written. The node retries
    /// later. [`Status::snapshot_failure`](crate::status::Status::snapshot_failure) has the reason.
    #[error("cannot write the snapshot; see the log messages of this node")]
    Failed,
    /// Too many calls are pending. Retry later.
    #[error("the node is busy; try again")]
    Busy,
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
    /// On a host, the replica of this group is down.
    #[error(transparent)]
    ReplicaDown(Box<ReplicaDown>),
}

/// The reason why a node has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[doc(alias = "Fatal")]
pub enum StopReason {
    /// The application called `shutdown`, or dropped the last handle.
    #[error("shut down")]
    Shutdown,
    /// Storage failed, so the content of the disk is unknown. Repair the disk and start the node
    /// again. Acknowledged commands are not lost.
    #[error("storage failed: {0}")]
    Storage(String),
    /// The state machine failed. It keeps the state that it has stored.
    #[error("the state machine failed: {0}")]
    StateMachine(String),
    /// The log or the tables were found damaged while the node was running. Start the node again: the other
    /// members then repair them.
    #[error("{0}; start this node again to repair its data from the other members")]
    Damaged(String),
    /// This node has [left](crate::machine::Handle::leave) its group, or the group has removed it. Delete its
    /// data, unless it is a host, whose directory may have the only replicas of other groups. The node can
    /// return as [another member](crate::Node::builder).
    #[error(
        "this node has left its group, or the group has removed or replaced it; if it was replaced, \
         start it with its newer data directory"
    )]
    Removed,
    /// The group knows this member with another disk, or its committed
    /// entries contradict the leader's. Replace the member. Also a founder stops with this reason, if
    /// another member turns out to have a group without it.
    #[error("{0}")]
    WrongDisk(String),
    /// Another process runs as this member, on a copy of its directory. Keep that process, and delete this
    /// directory. It lacks the votes and writes of the other process, so a later start on it waits for
    /// all other voters, as after [`rolled_back`](crate::Builder::rolled_back).
    #[error("this process is the second copy of a member: {0}")]
    RunsTwice(String),
    /// A majority of the voters was started with [`rolled_back`](crate::Builder::rolled_back). Give up the
    /// writes since their copies with [`recover`](crate::Builder::recover), which keeps fencing tokens growing.
    #[error(
        "a majority of the voters was restored from copies, so acknowledged writes may be lost; to give \
         them up, stop all nodes, and recover the group from the newest directory, or restore a backup"
    )]
    MajorityRestored,
}

fn nodes(ids: &[NodeId]) -> String {
    ids.iter().map(|id| format!("node {id:#}")).collect::<Vec<_>>().join(", ")
}

fn known(leader: &Option<NodeId>) -> String {
    leader.map_or_else(|| ", and no leader is known".into(), |leader| format!("; {leader:#} leads"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_prints_a_sentence_with_all_causes() {
        let error = Error::from(StartError::thread(std::io::Error::other("out of memory")));
        assert_eq!(error.to_string(), "cannot start a thread");
        assert_eq!(format!("{error:?}"), "cannot start a thread: out of memory");
        let error = Error::from(ExecuteError::from(NotExecuted::Stopped));
        assert_eq!(
            format!("{error:?}"),
            "the command was not executed: this node has stopped; use another one"
        );
    }
}
