//! Backward compatibility for programs that match on the variants of [`StartError`] which have only
//! a message.
//!
//! A start fails with a kind. Unless the program asks for that form, the error is converted here, and
//! its kind is later recognized by the advice at the end of the message, which contains no input.

use super::{StartError, StartErrorKind};

/// The ends of this crate's messages.
pub(crate) mod advice {
    pub(crate) const NO_LOG: &str = "restore the log there, or correct the data directory";
    pub(crate) const BACKUP: &str = "no group was founded";
    pub(crate) const ADDRESS_IN_USE: &str = "stop the process that uses it, or choose another port";
    pub(crate) const UNREACHABLE: &str = "pass the addresses of running members";
    pub(crate) const WRONG_CLUSTER: &str = "correct the addresses or the cluster id";
    pub(crate) const OWN_LOG: &str = "give this node a log of its own";
    pub(crate) const OWN_GROUP: &str = "to join the other group, use an empty directory";
    pub(crate) const NOT_MEMBER: &str = "add it first";
    pub(crate) const NOT_ADDED: &str = "then let this node ask again";
    pub(crate) const NOT_REPLACED: &str = "then start this node again with its empty directory";
    pub(crate) const NOT_RETURNED: &str = "or let this node ask again for its next generation";
    pub(crate) const REMOVED: &str = "and removed ids cannot be used again; add this node with \
        another id and an empty directory";
    pub(crate) const DISK_LOST: &str = "If its vote and its log are lost, replace it with a new \
        member: call `Handle::replace_member`, or start all nodes with `Builder::rejoin`";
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
        (advice::OWN_LOG, Kind::WrongOwner),
        (advice::OWN_GROUP, Kind::WrongOwner),
        (advice::NOT_MEMBER, Kind::NotMember),
        (advice::NOT_ADDED, Kind::NotMember),
        (advice::NOT_REPLACED, Kind::DiskLost),
        (advice::NOT_RETURNED, Kind::Removed),
        (advice::REMOVED, Kind::Removed),
        (advice::DISK_LOST, Kind::DiskLost),
        ("stop it, or use a different directory", Kind::Locked),
        ("with the ids stored in the directory", Kind::WrongOwner),
        ("give this node a directory of its own", Kind::WrongOwner),
        ("use the newer version that wrote it", Kind::NewerFormat),
        ("add it anew with an empty directory", Kind::VoteLost),
        ("a new one that has an empty directory", Kind::VoteLost),
        ("fetches the missing entries from its peers", Kind::Damaged),
        ("works without a leader), and restore that", Kind::Damaged),
        ("(the default is 64 MiB)", Kind::Settings),
        ("start the node instead of recovering it", Kind::Settings),
    ]
};

pub(super) fn kind_of(message: &str) -> Option<StartErrorKind> {
    ENDINGS.iter().find(|(end, _)| message.ends_with(end)).map(|(_, kind)| *kind)
}

/// Returns whether the message is that of a request for a place in the group, which has timed out.
pub(super) fn has_asked(message: &str) -> bool {
    [advice::NOT_ADDED, advice::NOT_REPLACED, advice::NOT_RETURNED]
        .iter()
        .any(|end| message.ends_with(end))
}

impl StartError {
    /// Returns the variant with which earlier releases reported this error.
    pub(crate) fn into_textual(self) -> Self {
        use StartErrorKind::*;
        let Self::Failed { kind, message } = self else { return self };
        match kind {
            NoLog => Self::Settings(message),
            AddressInUse | Transport => Self::Transport(message),
            Unreachable | WrongCluster | NotMember | Removed | DiskLost => Self::Join(message),
            _ => Self::Storage(message),
        }
    }
}
