//! Recovery from a lost state: starts a replica of an `App` whose log is compacted, and whose
//! snapshot or checkpoint is missing.
//!
//! The replica refuses calls until it has fetched the state from a peer. If it is the only member,
//! the start fails.

use std::path::Path;

use kontiki_core::{Index, Membership, NodeId};
use kontiki_driver::View;
use kontiki_driver::protocol::AnyApp;

use super::FILE_NAME;
use crate::error::{StartError, StartErrorKind as Kind};

pub(crate) struct Loss<'a> {
    pub(crate) data_dir: &'a Path,
    pub(crate) member: NodeId,
    /// The members, unless the log may lack changes of them.
    pub(crate) members: Option<&'a Membership>,
    /// The index of the lost state.
    pub(crate) index: Index,
}

impl Loss<'_> {
    /// Makes the replica refuse calls until it has fetched the state from a peer. Fails if it is
    /// the only member.
    pub(crate) fn rebuild(self, view: &View<dyn AnyApp>) -> Result<(), StartError> {
        let finding = match view.look(|replica| replica.has_tables()) {
            true => format!(
                "{} is missing, outdated or was set aside as damaged",
                self.data_dir.join(FILE_NAME).display()
            ),
            false => format!(
                "the snapshot at index {} is missing in {}",
                self.index,
                self.data_dir.display()
            ),
        };
        if self.members.is_some_and(|group| matches!(group.members(), [it] if it.id == self.member))
        {
            return Err(Kind::StateLost.error(format!(
                "{finding}, and the group has no other replica; put back an intact and current file, or restore a backup"
            )));
        }
        view.change(|replica| replica.lose_state(self.index, finding));
        Ok(())
    }
}
