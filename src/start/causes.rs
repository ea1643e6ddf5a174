//! Maps the errors of opening, creating, recovering and restoring a log to the [kinds](Kind) of
//! start errors, by which a program chooses its reaction. The message stays that of the log.
//!
//! A lost identity counts as a lost vote, because both require a new member. An error without a
//! kind of its own is `Storage`, or `Backup` if the backup to restore is the cause.

use std::fmt::Display;

use kontiki_storage::{BackupError, CreateError, OpenError, RecoverError};

use crate::error::{StartError, StartErrorKind as Kind};

pub(super) fn storage_error(error: impl Display) -> StartError {
    Kind::Storage.error(error)
}

pub(super) fn open_error(error: OpenError) -> StartError {
    let kind = match error {
        OpenError::Locked { .. } => Kind::Locked,
        OpenError::WrongOwner { .. } => Kind::WrongOwner,
        OpenError::NewerFormat { .. }
        | OpenError::Snapshot(kontiki_storage::SnapshotError::NewerFormat { .. }) => {
            Kind::NewerFormat
        }
        OpenError::IdentityLost { .. } | OpenError::VoteLost(_) => Kind::VoteLost,
        OpenError::Corrupt(_) => Kind::Damaged,
        OpenError::Options(_) => Kind::Settings,
        _ => Kind::Storage,
    };
    kind.error(error)
}

pub(super) fn create_error(error: CreateError) -> StartError {
    match error {
        CreateError::Locked { .. } => Kind::Locked.error(error),
        CreateError::Options(_) => Kind::Settings.error(error),
        _ => storage_error(error),
    }
}

pub(super) fn recover_error(error: RecoverError) -> StartError {
    match error {
        RecoverError::Open(error) => open_error(error),
        RecoverError::Incomplete { .. } => Kind::Damaged.error(error),
        RecoverError::Alone { .. } | RecoverError::WrongClock { .. } => Kind::Settings.error(error),
        _ => storage_error(error),
    }
}

pub(super) fn restore_error(error: BackupError) -> StartError {
    match error {
        BackupError::Create(error) => create_error(error),
        BackupError::Disk(_) => storage_error(error),
        BackupError::WrongClock { .. } => Kind::Settings.error(error),
        _ => Kind::Backup.error(format!("{error}; no group was founded")),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_core::{LogPosition, NodeId};
    use kontiki_storage::{Damage, OptionsError, Owner};

    use super::*;

    #[test]
    fn each_error_of_the_log_has_its_kind() {
        let dir = || std::path::PathBuf::from("data");
        let last = LogPosition::ZERO;
        let damage = || Damage { file: dir(), offset: 0, reason: String::new(), intact: last };
        let owner = Owner { cluster_id: 0, node_id: NodeId::new(1).expect("not zero") };
        let cases = [
            (open_error(OpenError::Locked { dir: dir() }), Kind::Locked),
            (create_error(CreateError::Locked { dir: dir() }), Kind::Locked),
            (
                open_error(OpenError::WrongOwner { dir: dir(), found: owner, expected: owner }),
                Kind::WrongOwner,
            ),
            (
                open_error(OpenError::NewerFormat { file: dir(), found: 9, known: 1 }),
                Kind::NewerFormat,
            ),
            (
                open_error(OpenError::IdentityLost { dir: dir(), reason: String::new() }),
                Kind::VoteLost,
            ),
            (open_error(OpenError::VoteLost(damage())), Kind::VoteLost),
            (open_error(OpenError::Corrupt(damage())), Kind::Damaged),
            (
                recover_error(RecoverError::Incomplete { dir: dir(), repair_target: last, last }),
                Kind::Damaged,
            ),
            (recover_error(RecoverError::Alone { dir: dir() }), Kind::Settings),
            (open_error(OptionsError::SegmentTooSmall(1).into()), Kind::Settings),
            (open_error(OpenError::Absent { dir: dir() }), Kind::Storage),
        ];
        for (error, kind) in cases {
            assert_eq!(error.kind(), kind, "{error}");
        }
    }
}
