//! Operator requests of the test client.

use kontiki_server::admin::Admin;
use kontiki_server::proto::kontiki::member_change::Change;
use kontiki_server::proto::kontiki::{
    ChangeMembersRequest, InspectResponse, MemberChange, NewAddress, NewMember,
};

use super::{Client, ClientError, eventually};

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

    /// Changes the membership, and retries until the change is made.
    pub(crate) async fn change_with_retry(&mut self, changes: &[Change]) {
        let mut may_be_made = false;
        eventually("a change of the members", async || {
            let Err(fault) = self.change(changes).await else { return true };
            println!("not changed yet: {fault}");
            // If an attempt without a response has made the change, all later ones are refused.
            may_be_made |= matches!(fault, ClientError::Unknown { .. });
            // The changes are atomic, so the first one stands for all.
            may_be_made && self.has_made(&changes[0]).await
        })
        .await;
    }

    /// Transfers leadership to this member, or to the most suitable one. Returns the new leader.
    pub(crate) async fn transfer(&mut self, to: Option<u64>) -> Result<u64, ClientError> {
        Ok(self.0.transfer_leadership(to.unwrap_or(0)).await?.leader)
    }

    /// Returns true if the members show this addition or removal. Other changes can be repeated.
    async fn has_made(&self, change: &Change) -> bool {
        let Ok(list) = self.0.members().await else { return false };
        let has = |id: u64| list.members.iter().any(|member| member.id == id);
        match change {
            Change::AddVoter(new) | Change::AddLearner(new) => has(new.id),
            Change::Remove(id) => !has(*id),
            _ => false,
        }
    }
}
