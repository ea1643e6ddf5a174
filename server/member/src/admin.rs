//! Operator calls beyond the etcd API, as an extension of [`Client`].

use kontiki::kontiki_grpc::internal::operator::{MemberView, NodeState};
use kontiki_client::{Client, ClientError, Retry};

use crate::proto::kontiki::admin_client::AdminClient;
use crate::proto::kontiki::{
    ChangeMembersRequest, ChangeMembersResponse, GetLimitsRequest, GetLimitsResponse,
    InspectRequest, InspectResponse, InspectedMember, Progress, SetLimitsRequest,
    SetLimitsResponse, TransferLeadershipRequest, TransferLeadershipResponse,
};

/// The calls of Kontiki's `Admin` service. Endpoints of other stores reject them as unimplemented.
pub trait Admin {
    /// Changes the membership atomically: either all changes take effect, or none.
    ///
    /// # Errors
    /// Fails if no endpoint answers, if the cluster rejects the request, or if the outcome is
    /// unknown.
    fn change_members(
        &self,
        request: ChangeMembersRequest,
    ) -> impl Future<Output = Result<ChangeMembersResponse, ClientError>> + Send;

    /// Transfers leadership to member `to`, or to the most suitable member if `to` is zero.
    ///
    /// # Errors
    /// Fails if no endpoint answers, if the cluster rejects the request, or if the outcome is
    /// unknown.
    fn transfer_leadership(
        &self,
        to: u64,
    ) -> impl Future<Output = Result<TransferLeadershipResponse, ClientError>> + Send;

    /// Sets the limits of a user.
    ///
    /// # Errors
    /// Fails if no endpoint answers or the server rejects the request.
    fn set_limits(
        &self,
        request: SetLimitsRequest,
    ) -> impl Future<Output = Result<SetLimitsResponse, ClientError>> + Send;

    /// Returns the limits that apply to a user.
    ///
    /// # Errors
    /// Fails if no endpoint answers or the server rejects the request.
    fn get_limits(
        &self,
        user: String,
    ) -> impl Future<Output = Result<GetLimitsResponse, ClientError>> + Send;

    /// Returns the state of the first endpoint that answers, and what it knows about the others.
    ///
    /// # Errors
    /// Fails if no endpoint answers, or if the endpoint is not a Kontiki node.
    fn inspect(&self) -> impl Future<Output = Result<InspectResponse, ClientError>> + Send;
}

impl Admin for Client {
    async fn change_members(
        &self,
        request: ChangeMembersRequest,
    ) -> Result<ChangeMembersResponse, ClientError> {
        let call = |channel, request| async move {
            AdminClient::new(channel).change_members(request).await
        };
        self.call(Retry::Never, request, call).await
    }

    async fn transfer_leadership(
        &self,
        to: u64,
    ) -> Result<TransferLeadershipResponse, ClientError> {
        let call = |channel, request| async move {
            AdminClient::new(channel).transfer_leadership(request).await
        };
        self.call(Retry::Never, TransferLeadershipRequest { to }, call).await
    }

    async fn set_limits(
        &self,
        request: SetLimitsRequest,
    ) -> Result<SetLimitsResponse, ClientError> {
        let call =
            |channel, request| async move { AdminClient::new(channel).set_limits(request).await };
        self.call(Retry::Safe, request, call).await
    }

    async fn get_limits(&self, user: String) -> Result<GetLimitsResponse, ClientError> {
        let call =
            |channel, request| async move { AdminClient::new(channel).get_limits(request).await };
        self.call(Retry::Safe, GetLimitsRequest { user }, call).await
    }

    async fn inspect(&self) -> Result<InspectResponse, ClientError> {
        let call =
            |channel, request| async move { AdminClient::new(channel).inspect(request).await };
        self.call(Retry::Safe, InspectRequest {}, call).await
    }
}

/// Converts the engine's description of a node. Names, client URLs and alarms stay empty, because
/// only the store has them.
pub fn inspected(node: &NodeState) -> InspectResponse {
    InspectResponse {
        cluster_id: node.cluster,
        member_id: node.node,
        role: node.role.clone(),
        term: node.term,
        leader: node.leader,
        base: node.base,
        last: node.last,
        durable: node.durable,
        committed: node.committed,
        applied: node.applied,
        snapshot: node.snapshot,
        repair_target: node.repair_target,
        is_storage_stalled: node.is_storage_stalled,
        transferring_to: node.transferring_to,
        membership_index: node.membership_index,
        members: node.members.iter().map(inspected_member).collect(),
        version: node.release.clone(),
    }
}

fn inspected_member(member: &MemberView) -> InspectedMember {
    InspectedMember {
        id: member.id,
        peer_urls: peer_urls(&member.address),
        state: member.state.clone(),
        priority: member.priority,
        incarnation: member.incarnation,
        progress: member.replication.map(|it| Progress {
            matched: it.matched,
            is_live: it.is_live,
            has_caught_up: it.has_caught_up,
            needs_snapshot: it.needs_snapshot,
            snapshot_sent_bytes: it.snapshot_sent_bytes,
            snapshot_len_bytes: it.snapshot_len_bytes,
        }),
        ..InspectedMember::default()
    }
}

/// Splits the address of a member into its URLs.
pub(crate) fn peer_urls(address: &str) -> Vec<String> {
    address.split(',').filter(|url| !url.is_empty()).map(str::to_owned).collect()
}
