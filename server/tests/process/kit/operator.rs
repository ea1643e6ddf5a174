//! Operator requests of the test client.

use kontiki_server::admin::Admin;
use kontiki_server::proto::kontiki::member_change::Change;
use kontiki_server::proto::kontiki::{
    ChangeMembersRequest, InspectResponse, MemberChange, NewAddress, NewMember,
};

use super::{Client, ClientError, until};

/// Returns a change that adds a voter with this peer URL.
pub(crate) fn add_voter(id: u64, url: String) -> Change {
    Change::AddVoter(NewMember { id, peer_urls: vec![url] })
}

/// Returns a change that moves a member to this peer URL.
pub(crate) fn set_address(id: u64, url: String) -> Change {
    Change::SetAddress(NewAddress { id, peer_urls: vec![url] })
}

impl Client {
    /// Returns the state of the node, and what it knows about the other members.
    pub(crate) async fn inspect(&mut self) -> Result<InspectResponse, ClientError> {
        self.0.inspect().await
    }

    /// Changes the membership atomically, and returns the index of the new configuration.
    pub(crate) async fn change(&mut self, changes: &[Change]) -> Result<u64, ClientError> {
        let change = |change: &Change| MemberChange { change: Some(change.clone()) };
        let changes = changes.iter().map(change).collect();
        let request = ChangeMembersRequest { changes, expected: None, force: false };
        Ok(self.0.change_members(request).await?.index)
    }

    /// Changes the membership, and retries until the request succeeds.
    pub(crate) async fn change_with_retry(&mut self, changes: &[Change]) {
        until("a change of the members", async || {
            self.change(changes)
                .await
                .inspect_err(|fault| println!("not changed yet: {fault}"))
                .ok()
        })
        .await;
    }

    /// Transfers leadership to this member, or to the most suitable one. Returns the new leader.
    pub(crate) async fn transfer(&mut self, to: Option<u64>) -> Result<u64, ClientError> {
        Ok(self.0.transfer_leadership(to.unwrap_or(0)).await?.leader)
    }

    /// Returns the node's hash of all data up to this revision.
    pub(crate) async fn hash(&mut self, revision: i64) -> Result<u32, ClientError> {
        Ok(self.0.hash_kv(revision).await?.hash)
    }
}
