//! The causes of a failed start, as values that a program can compare.
//!
//! Four variants of [`StartError`] contain only a message, and programs match on them. Each such
//! message ends with advice that is fixed for its cause and contains no input, so the cause is
//! recognized by that end. The tests produce every cause.

use super::StartError;

/// The cause of a [`StartError`]. Each kind calls for another reaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StartErrorKind {
    /// The settings are invalid. Correct them.
    Settings,
    /// The directory contains no log, although the settings require one.
    NoLog,
    /// Another process uses the directory. Retry when it has stopped.
    Locked,
    /// The directory belongs to another node or group. Correct the directory or the ids.
    WrongOwner,
    /// A newer version has written the directory. Run that version.
    NewerFormat,
    /// The log is damaged, and this node's vote or identity is lost. Replace the member.
    VoteLost,
    /// The log is damaged, and cannot be repaired or recovered from. Check the disk.
    Damaged,
    /// The state machine cannot catch up from this node's files. Replace the member.
    StateLost,
    /// The node has committed entries that its group has lost.
    Contradiction,
    /// The backup to restore is missing, damaged or of another kind.
    Backup,
    /// The directory cannot be used for another reason, such as a full disk or a permission.
    Storage,
    /// Another process listens on the node's address. Retry when it has stopped.
    AddressInUse,
    /// The node cannot listen on its address, or use the transport, for another reason.
    Transport,
    /// No member of the group to join answers. Retry.
    Unreachable,
    /// The group to join has another cluster id.
    WrongCluster,
    /// The group to join does not contain this node. Add it, and retry.
    NotMember,
    /// The group has removed this node. Its id cannot be used again.
    Removed,
    /// The directory is empty, but the group knows this member with a disk. Replace the member.
    DiskLost,
    /// The operating system cannot create a thread.
    Thread,
    /// The first state of the [`App`](crate::App) cannot be encoded.
    State,
}

/// The ends of this crate's messages.
pub(crate) mod advice {
    pub(crate) const NO_LOG: &str = "restore the log there, or correct the data directory";
    pub(crate) const BACKUP: &str = "no group was founded";
    pub(crate) const ADDRESS_IN_USE: &str = "stop the process that uses it, or choose another port";
    pub(crate) const UNREACHABLE: &str = "pass the addresses of running members";
    pub(crate) const WRONG_CLUSTER: &str = "correct the addresses or the cluster id";
    pub(crate) const NOT_MEMBER: &str = "add it first";
    pub(crate) const REMOVED: &str = "and removed ids cannot be used again; add this node with \
        another id and an empty directory";
    pub(crate) const DISK_LOST: &str = "Its vote and its log are lost, so replace it with a new \
        member: call `Handle::replace_member`, or run `kontiki member replace`";
}

/// The end of each message that has a kind of its own, also those of `kontiki-storage`.
const ENDINGS: &[(&str, StartErrorKind)] = {
    use StartErrorKind as Kind;
    &[
        (advice::NO_LOG, Kind::NoLog),
        (advice::BACKUP, Kind::Backup),
        (advice::ADDRESS_IN_USE, Kind::AddressInUse),
        (advice::UNREACHABLE, Kind::Unreachable),
        (advice::WRONG_CLUSTER, Kind::WrongCluster),
        (advice::NOT_MEMBER, Kind::NotMember),
        (advice::REMOVED, Kind::Removed),
        (advice::DISK_LOST, Kind::DiskLost),
        ("stop it, or use a different directory", Kind::Locked),
        ("with the ids stored in the directory", Kind::WrongOwner),
        ("use the newer version that wrote it", Kind::NewerFormat),
        ("add it anew with an empty directory", Kind::VoteLost),
        ("an empty directory (kontiki member replace)", Kind::VoteLost),
        ("fetches the missing entries from its peers", Kind::Damaged),
        ("works without a leader), and restore that", Kind::Damaged),
        ("(the default is 64 MiB)", Kind::Settings),
        ("start the node instead of recovering it", Kind::Settings),
    ]
};

impl StartError {
    /// Returns the cause of this error. It is more precise than the variant.
    pub fn kind(&self) -> StartErrorKind {
        use StartErrorKind as Kind;
        let (message, general) = match self {
            Self::Settings(message) => (message, Kind::Settings),
            Self::Storage(message) => (message, Kind::Storage),
            Self::Transport(message) => (message, Kind::Transport),
            Self::Join(message) => (message, Kind::Unreachable),
            Self::Config(_) => return Kind::Settings,
            Self::Restore(_) => return Kind::Damaged,
            Self::Snapshot { .. } | Self::StateLost { .. } => return Kind::StateLost,
            Self::Contradiction(_) => return Kind::Contradiction,
            Self::Thread(_) => return Kind::Thread,
            Self::State(_) => return Kind::State,
        };
        ENDINGS.iter().find(|(end, _)| message.ends_with(end)).map_or(general, |(_, kind)| *kind)
    }
}

#[cfg(all(test, feature = "wal"))]
mod tests {
    use kontiki_core::{LogPosition, NodeId};
    use kontiki_storage::{CreateError, Damage, OpenError, OptionsError, Owner, RecoverError};

    use super::StartErrorKind as Kind;
    use super::*;

    #[test]
    fn each_error_of_the_log_has_its_kind_whatever_the_path() {
        let dir = || std::path::PathBuf::from("stop it, or use a different directory");
        let last = LogPosition::ZERO;
        let damage = || Damage { file: dir(), offset: 0, reason: String::new(), intact: last };
        let owner = Owner { cluster_id: 0, node_id: NodeId::new(1).expect("not zero") };
        let cases: [(&dyn std::fmt::Display, Kind); 11] = [
            (&OpenError::Locked { dir: dir() }, Kind::Locked),
            (&CreateError::Locked { dir: dir() }, Kind::Locked),
            (
                &OpenError::WrongOwner { dir: dir(), found: owner, expected: owner },
                Kind::WrongOwner,
            ),
            (&OpenError::NewerFormat { file: dir(), found: 9, known: 1 }, Kind::NewerFormat),
            (&OpenError::IdentityLost { dir: dir(), reason: String::new() }, Kind::VoteLost),
            (&OpenError::VoteLost(damage()), Kind::VoteLost),
            (&OpenError::Corrupt(damage()), Kind::Damaged),
            (&RecoverError::Incomplete { dir: dir(), repair_target: last, last }, Kind::Damaged),
            (&RecoverError::Alone { dir: dir() }, Kind::Settings),
            (&OptionsError::SegmentTooSmall(1), Kind::Settings),
            (&OpenError::Absent { dir: dir() }, Kind::Storage),
        ];
        for (error, kind) in cases {
            assert_eq!(StartError::Storage(error.to_string()).kind(), kind, "{error}");
        }
    }
}
