//! The actions that copy or replace the contents of a disk.
//!
//! [`Action`] is exhaustive, so a new variant would break the programs that match it. These actions
//! therefore share one variant, and only this module knows how they are stored in it.

use kontiki_core::NodeId;

use super::Action;

const COPY: u64 = u64::MAX;
const RESTORE: u64 = u64::MAX - 1;
const RESTORE_SECRETLY: u64 = u64::MAX - 2;
const SECTOR_MAX: u64 = u64::MAX - 3;

/// An action that copies or replaces the contents of a node's disks. See [`Action::disk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskAction {
    /// Overwrites a sector of the log with the contents of another. The number selects which, and
    /// saturates at `u64::MAX - 3`.
    Misdirect(u64),
    /// Copies the disks of the node at one instant, whether it runs or not.
    Copy,
    /// Puts the copy back, and starts the node as restored.
    Restore,
    /// Puts the copy back, and starts the node without telling it. It first meets a node that knows
    /// all its lost entries to be committed. If there is none, nothing is guaranteed, so the node
    /// is told.
    RestoreSecretly,
}

#[allow(deprecated)]
impl Action {
    /// Returns an action on the disks of a node.
    pub fn disk(id: NodeId, action: DiskAction) -> Self {
        let stored = match action {
            DiskAction::Misdirect(number) => number.min(SECTOR_MAX),
            DiskAction::Copy => COPY,
            DiskAction::Restore => RESTORE,
            DiskAction::RestoreSecretly => RESTORE_SECRETLY,
        };
        Self::Misdirect(id, stored)
    }

    /// Returns the arguments of [`disk`](Self::disk), or `None` for any other action.
    pub fn as_disk(&self) -> Option<(NodeId, DiskAction)> {
        let Self::Misdirect(id, stored) = *self else { return None };
        Some((id, DiskAction::decode(stored)))
    }
}

impl DiskAction {
    pub(super) fn decode(stored: u64) -> Self {
        match stored {
            COPY => Self::Copy,
            RESTORE => Self::Restore,
            RESTORE_SECRETLY => Self::RestoreSecretly,
            number => Self::Misdirect(number),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::node;

    #[test]
    #[allow(deprecated)]
    fn the_numbers_of_old_programs_and_plans_keep_their_meaning() {
        for (number, typed, text) in [
            (7, DiskAction::Misdirect(7), "misdirect N1 7"),
            (u64::MAX, DiskAction::Copy, "copy N1"),
            (u64::MAX - 1, DiskAction::Restore, "restore N1"),
            (u64::MAX - 2, DiskAction::RestoreSecretly, "restore-secretly N1"),
        ] {
            let old = Action::Misdirect(node(1), number);
            assert_eq!(old, Action::disk(node(1), typed));
            assert_eq!(old.as_disk(), Some((node(1), typed)));
            assert_eq!(old.to_string(), text);
            assert_eq!(format!("misdirect N1 {number}").parse(), Ok(old));
        }
    }

    #[test]
    fn no_number_turns_a_misdirected_write_into_a_copy() {
        let action = Action::disk(node(1), DiskAction::Misdirect(u64::MAX));
        assert!(matches!(action.as_disk(), Some((_, DiskAction::Misdirect(_)))));
    }
}
