//! Publishes the *metadata* in a node's settings (the application's text about a member, such as an
//! HTTP address), after an operator has added the node without any.
//!
//! The node retries a membership change until its member has metadata. The change is a
//! compare-and-swap on the membership, so it never overwrites metadata that an operator has set.

use std::time::Duration;

use kontiki_core::{Change, ChangeSet, NodeId};
use tokio::time::sleep;

use crate::engine::link::Link;

/// Returns once the member has metadata, from this node or from the operator.
pub(super) async fn publish<R: Send + 'static>(
    link: &Link<R>,
    id: NodeId,
    metadata: String,
    pause: Duration,
) {
    loop {
        sleep(pause).await;
        let members = link.members.borrow().clone();
        let Some(own) = members.membership.member(id) else { continue };
        if !own.metadata.is_empty() {
            return;
        }
        let change = ChangeSet::from(Change::SetMetadata(id, metadata.clone()));
        let change = ChangeSet { expected: Some(members.index), ..change };
        if let Err(error) = link.change_membership(change).await {
            tracing::debug!(%error, "cannot set the metadata of this node yet");
        }
    }
}
