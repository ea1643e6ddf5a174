//! Replaces a member that has lost its disk by a new member at the same address, in one atomic
//! membership change.
//!
//! The old member's votes and entries are lost, so its id must never count again. The new member
//! gets [another id](crate::status::ids), which the node finds from its settings. The old member
//! leaves once the new one has caught up. A repeated call returns the id of the pending
//! replacement.

use kontiki_core::{ChangeSet, NodeId};
use kontiki_driver::life::replacement;

use crate::engine::link::Link;
use crate::error::ChangeMembershipError;
use crate::handle::Handle;

impl<R: Send + 'static, C> Handle<R, C> {
    /// Replaces a member that has lost its disk by a new one with the same address, metadata and
    /// priority, in one atomic change. Returns the new id, which is the last one used plus 2^32.
    /// Any node accepts the call; a majority of the voters must be running.
    ///
    /// Start the node with its former [`members`](crate::Builder::members) and an empty directory.
    /// The node takes the new id by itself, and the old member leaves when the new one has caught up.
    /// [`rejoin`](crate::Builder::rejoin) makes this call automatically.
    ///
    /// `id` may be the id in the node's settings, even after earlier replacements. If a replacement
    /// is announced and has not come yet, the call returns its id.
    ///
    /// # Errors
    /// See [`change_membership`](Self::change_membership).
    #[doc(alias = "disk loss")]
    pub async fn replace_member(&self, id: NodeId) -> Result<NodeId, ChangeMembershipError> {
        self.link().replace_member(id).await
    }
}

impl<R: Send + 'static> Link<R> {
    pub(crate) async fn replace_member(&self, id: NodeId) -> Result<NodeId, ChangeMembershipError> {
        let group = self.newest_members().await?.membership;
        let (new, changes) = replacement(&group, id).map_err(ChangeMembershipError::Refused)?;
        if !changes.is_empty() {
            self.change_membership(ChangeSet { changes, ..ChangeSet::default() }).await?;
        }
        Ok(new)
    }
}
