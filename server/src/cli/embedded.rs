//! The client for embedded groups, whose nodes have an admin service on their peer ports.
//!
//! A command first sends the store's call. A peer port rejects that as unimplemented, without
//! executing it, and the command then uses a [`Group`].

use kontiki::kontiki_core::ChangeSet;
use kontiki::kontiki_grpc::internal::operator::{
    ActivateRequest, BackupPart, BackupRequest, ForceRequest, InspectRequest, NodeState,
    PlaceAction, PlaceRequest, PlacementState, ReplaceRequest, TransferRequest, change_request,
    client,
};
use kontiki_client::{Client, ClientError, Retry};
use tonic::{Code, Streaming};

use super::Failure;

/// Returns the answer of a store, or `None` if the endpoint is of another kind.
pub(super) fn of_store<T>(answer: Result<T, ClientError>) -> Result<Option<T>, Failure> {
    match answer {
        Err(ClientError::Refused(status)) if status.code() == Code::Unimplemented => Ok(None),
        answer => Ok(Some(answer?)),
    }
}

/// The peer addresses of an embedded group.
pub(super) struct Group(pub(super) Client);

impl Group {
    /// Returns the state of the first node that answers. Later calls go to the same node.
    pub(super) async fn inspect(&self) -> Result<NodeState, Failure> {
        let call = |channel, request| async move { client(channel).inspect(request).await };
        self.0.call(Retry::Safe, InspectRequest {}, call).await.map_err(failure)
    }

    pub(super) async fn change_members(&self, set: ChangeSet) -> Result<(), Failure> {
        let call = |channel, request| async move { client(channel).change_members(request).await };
        self.0.call(Retry::Never, change_request(set), call).await.map(drop).map_err(failure)
    }

    /// Replaces a member by a new one with the same address. Returns the new id.
    pub(super) async fn replace_member(&self, member: u64) -> Result<u64, Failure> {
        let call = |channel, request| async move { client(channel).replace_member(request).await };
        let answer = self.0.call(Retry::Never, ReplaceRequest { member }, call).await;
        Ok(answer.map_err(failure)?.member)
    }

    /// Transfers leadership to `to`, or to the most suitable member if it is zero. Returns the new
    /// leader.
    pub(super) async fn transfer_leadership(&self, to: u64) -> Result<u64, Failure> {
        let call =
            |channel, request| async move { client(channel).transfer_leadership(request).await };
        let answer = self.0.call(Retry::Never, TransferRequest { to }, call).await;
        Ok(answer.map_err(failure)?.leader)
    }

    pub(super) async fn activate_version(&self, request: ActivateRequest) -> Result<(), Failure> {
        let call =
            |channel, request| async move { client(channel).activate_version(request).await };
        self.0.call(Retry::Never, request, call).await.map(drop).map_err(failure)
    }

    pub(super) async fn force_state(&self, request: ForceRequest) -> Result<(), Failure> {
        let call = |channel, request| async move { client(channel).force_state(request).await };
        self.0.call(Retry::Never, request, call).await.map(drop).map_err(failure)
    }

    /// Directs placement, which can be repeated, and returns its state afterwards.
    pub(super) async fn place(
        &self,
        action: Option<PlaceAction>,
    ) -> Result<PlacementState, Failure> {
        let call = |channel, request| async move { client(channel).place(request).await };
        self.0.call(Retry::Safe, PlaceRequest { action }, call).await.map_err(failure)
    }

    /// Requests a backup of all groups of the hosts, or of the only group of a node.
    pub(super) async fn backup_all_groups(&self) -> Result<Streaming<BackupPart>, Failure> {
        let call =
            |channel, request| async move { client(channel).backup_all_groups(request).await };
        self.0.call(Retry::Safe, BackupRequest {}, call).await.map_err(failure)
    }

    /// Requests a backup of the root alone, from the first node that has all acknowledged commands.
    pub(super) async fn backup(&self) -> Result<Streaming<BackupPart>, Failure> {
        let call = |channel, request| async move { client(channel).backup(request).await };
        self.0.call(Retry::Safe, BackupRequest {}, call).await.map_err(failure)
    }
}

fn failure(error: ClientError) -> Failure {
    match error {
        ClientError::Refused(status) if status.code() == Code::Unimplemented => Failure::new(
            "the endpoint does not support this command; pass a client address of the store, or a \
             peer address of an embedded node. Upgrade a node that runs an older release of \
             Kontiki, and use etcdctl for etcd",
        ),
        ClientError::Refused(status) => Failure::new(status.message()),
        ClientError::Unknown { endpoint, status } => Failure::new(format!(
            "{endpoint}: {status}\nthe request may have been executed; run kontiki status before \
             you retry it"
        )),
        ClientError::Unreachable(_) => Failure::new(error),
    }
}
