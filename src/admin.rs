//! The admin service: handles the RPCs that the command line sends to the peer port, by calling the
//! node's own API. The transport has already checked the caller.
//!
//! Several calls fail at once while no leader is known, because the command line would give up
//! before the node's call timeout. A membership change that is already made succeeds, so a retry is
//! safe.
//!
//! This module is public only so that the store can describe its nodes with the same function,
//! [`describe`].

mod groups;
mod placement;

use std::any::Any;
use std::sync::{Arc, OnceLock, Weak};

use kontiki_core::{
    AfterLeaving, ChangeError, ChangeSet, GroupId, Index, Member, MemberState, NodeId,
    SnapshotSource,
};
use kontiki_grpc::internal::operator::{
    AppState, Failure, MemberView, NodeState, Operated, PlaceAction, PlacementState, Replication,
    async_trait,
};
use tokio::time::timeout_at;

use crate::app::Service;
use crate::app::relay::Relay;
use crate::engine::reads::Consistency;
use crate::error::{ActivateError, ChangeMembershipError, ExecuteError, TransferLeadershipError};
use crate::handle::{Handle, WeakHandle};
use crate::host::{HostError, HostService};
use crate::status::{AppStatus, GivenId, PeerStatus, Status};

/// The service of the `App` on a node, once it has started.
pub(crate) type AppSlot = Arc<OnceLock<Weak<Service>>>;

/// The node behind the admin service. It does not keep the node running.
pub(crate) struct Admin<R> {
    cluster: u64,
    /// Set when the node has started, which is after its peer port has opened.
    node: OnceLock<WeakHandle<R>>,
    /// `None` unless the node is the root of a host.
    host: Option<Weak<HostService>>,
    /// `None` for a `StateMachine`.
    app: Option<AppSlot>,
}

impl<R: Send + 'static> Admin<R> {
    pub(crate) fn new(cluster: u64, host: Option<Weak<HostService>>, app: Option<AppSlot>) -> Self {
        Self { cluster, node: OnceLock::new(), host, app }
    }

    pub(crate) fn on_started(&self, node: &Handle<R>) {
        self.node.get_or_init(|| WeakHandle::of(node));
    }

    /// Fails at once if no leader is known, because the command line gives up on a node before the
    /// node's call timeout.
    fn check_leader(&self) -> Result<(), Failure> {
        let reason = || "no leader is known; start a majority of the voters".to_owned();
        self.node()?
            .leadership()
            .current()
            .leader
            .map(drop)
            .ok_or_else(|| Failure::Unavailable(reason()))
    }

    fn host(&self) -> Result<Arc<HostService>, Failure> {
        self.node()?;
        let host = self.host.as_ref().ok_or_else(Failure::not_a_host)?.upgrade();
        host.filter(|host| host.has_root())
            .ok_or_else(|| Failure::Unavailable("the host is starting or stopping".to_owned()))
    }

    async fn service_of(&self, group: GroupId) -> Result<Arc<dyn Relay>, Failure> {
        if group != GroupId::ROOT {
            return self.host()?.local().service_of(group).await.map_err(host_failure);
        }
        let app = self.app.as_ref().ok_or_else(Failure::not_an_app)?;
        self.check_leader().map_err(|_| no_leader())?;
        let starting = || Failure::Refused("the node is starting or stopping; retry".to_owned());
        Ok(app.get().and_then(Weak::upgrade).ok_or_else(starting)?)
    }

    fn node(&self) -> Result<Handle<R>, Failure> {
        let node = self.node.get().and_then(WeakHandle::upgrade);
        node.ok_or_else(|| Failure::Unavailable("the node is starting or stopping".to_owned()))
    }
}

#[async_trait]
impl<R: Send + 'static> Operated for Admin<R> {
    async fn inspect(&self) -> Result<NodeState, Failure> {
        let node = self.node()?;
        let mut state = describe(self.cluster, &node.status());
        if let Ok(host) = self.host() {
            let groups = host.groups().await;
            let groups = groups.map_err(|error| Failure::Unavailable(error.to_string()))?;
            let (lost, placement) = tokio::join!(host.lost_groups(), placement::inspect(&host));
            state.host = Some(groups::describe(groups, lost, placement));
        }
        Ok(state)
    }

    async fn change_members(&self, set: ChangeSet) -> Result<Index, Failure> {
        let node = self.node()?;
        let deadline = node.link().deadline();
        let mut members = node.membership();
        let index = match node.change_membership(set).await {
            Ok(index) => index,
            // An earlier call, whose response was lost, has made the change.
            Err(ChangeMembershipError::Refused(ChangeError::NothingChanges)) => {
                members.current().index
            }
            Err(error) => return Err(change_failure(error)),
        };
        // The change has succeeded even if this wait times out. Waiting lets the operator's next
        // call see the change on this node.
        drop(timeout_at(deadline, members.0.wait_for(|members| members.index >= index)).await);
        Ok(index)
    }

    async fn replace_member(&self, id: NodeId) -> Result<NodeId, Failure> {
        self.node()?.replace_member(id).await.map_err(change_failure)
    }

    async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<NodeId, Failure> {
        use TransferLeadershipError as E;
        self.node()?.transfer_leadership(to).await.map_err(|error| match error {
            E::NotLeader { leader: None } => no_leader(),
            E::TimedOut | E::Stopped => Failure::Unavailable(error.to_string()),
            _ => Failure::Refused(error.to_string()),
        })
    }

    async fn activate_version(&self, group: GroupId, version: u32) -> Result<(), Failure> {
        self.service_of(group).await?.activate(version).await.map_err(|error| match error {
            ActivateError::Call(cause) => execute_failure(cause),
            refusal => Failure::Refused(refusal.to_string()),
        })
    }

    async fn force_state(&self, group: GroupId) -> Result<(), Failure> {
        let service: Arc<dyn Any + Send + Sync> = self.service_of(group).await?;
        let service = service.downcast::<Service>().map_err(|_| Failure::not_an_app())?;
        service.force_state().await.map_err(execute_failure)
    }

    async fn place(&self, action: Option<PlaceAction>) -> Result<PlacementState, Failure> {
        self.check_leader()?;
        placement::place(&*self.host()?, action).await.map_err(host_failure)
    }

    async fn backup_all_groups(&self) -> Result<Arc<dyn SnapshotSource>, Failure> {
        if self.host.is_none() {
            return self.snapshot().await;
        }
        self.host()?.backup_to_send().await.map_err(host_failure)
    }

    async fn catch_up(&self) -> Result<(), Failure> {
        self.check_leader()?;
        let read = self.node()?.read(Consistency::Linearizable).await;
        read.map(drop).map_err(|error| Failure::Unavailable(error.to_string()))
    }

    async fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, Failure> {
        let link = self.node()?.link();
        link.backup_source().await.map_err(|error| Failure::Unavailable(error.to_string()))
    }
}

fn change_failure(error: ChangeMembershipError) -> Failure {
    use ChangeMembershipError as E;
    match error {
        E::NotLeader { leader: None } => no_leader(),
        E::Refused(ChangeError::Replacing) => {
            Failure::Refused(format!("{error} with kontiki member cancel"))
        }
        E::Unknown => Failure::Unavailable(error.to_string()),
        _ => Failure::Refused(error.to_string()),
    }
}

fn execute_failure(error: ExecuteError) -> Failure {
    match error {
        ExecuteError::NotExecuted(reason) => Failure::Refused(reason.to_string()),
        _ => Failure::Unavailable(error.to_string()),
    }
}

fn host_failure(error: HostError) -> Failure {
    match error {
        HostError::TimedOut(_) | HostError::Stopped => Failure::Unavailable(error.to_string()),
        _ => Failure::Refused(error.to_string()),
    }
}

fn no_leader() -> Failure {
    Failure::Refused(
        "the group has no leader; start a majority of the voters, or run kontiki recover if they \
         are lost"
            .to_owned(),
    )
}

/// Returns the state of a node as operators see it.
pub fn describe(cluster: u64, status: &Status) -> NodeState {
    let members = status.members.membership.members().iter();
    let peer = |id| status.peers.iter().find(|peer| peer.id == id);
    NodeState {
        cluster,
        node: status.id.get(),
        role: status.role_name().to_owned(),
        term: status.leadership.term.0,
        leader: status.leadership.leader.map_or(0, NodeId::get),
        base: status.base.0,
        last: status.last.0,
        durable: status.durable.0,
        committed: status.committed.0,
        applied: status.applied.0,
        snapshot: status.snapshot.0,
        repair_target: status.repair_target.map(|target| target.last.index.0),
        is_storage_stalled: status.is_storage_stalled,
        transferring_to: status.transferring_to.map_or(0, NodeId::get),
        membership_index: status.members.index.0,
        members: members
            .map(|member| member_view(member, status.given_id(member.id), peer(member.id)))
            .collect(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        awaited_voters: status.awaited_voters.iter().flatten().map(|id| id.get()).collect(),
        awaited_founders: status.awaited_founders.iter().map(|id| id.get()).collect(),
        app: status.app.as_ref().map(app_state),
        host: None,
        conflicts: status.conflicts.clone(),
        refusals: status.refusals.clone(),
        removed: status.members.membership.removed().iter().map(|id| id.get()).collect(),
        plaintext: status.plaintext.clone(),
        ignored_backup: status.ignored_backup.as_ref().map(|file| file.display().to_string()),
        replay_target: status.replay_target.map(|index| index.0),
    }
}

fn member_view(member: &Member, given: GivenId, peer: Option<&PeerStatus>) -> MemberView {
    MemberView {
        id: member.id.get(),
        given_id: given.id,
        generation: given.generation,
        address: member.address.clone(),
        state: state_name(member.state).to_owned(),
        priority: member.priority.into(),
        incarnation: member.incarnation.map_or(0, |disk| disk.get()),
        replication: peer.map(|peer| Replication {
            matched: peer.matched.0,
            is_live: peer.is_live,
            has_caught_up: peer.keeps_up,
            needs_snapshot: peer.needs_snapshot,
            snapshot_sent_bytes: peer.snapshot.map_or(0, |snapshot| snapshot.sent_bytes),
            snapshot_len_bytes: peer.snapshot.map_or(0, |snapshot| snapshot.len_bytes),
        }),
    }
}

fn app_state(app: &AppStatus) -> AppState {
    AppState {
        version: app.version,
        active_version: app.active_version,
        divergence: app.divergence.clone(),
        repairs: app.repairs,
        rejected_commands: app.rejected_commands,
        state_bytes: app.state_bytes,
    }
}

fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Learner { promote: false } => "learner",
        MemberState::Learner { promote: true } => "learner, to vote",
        MemberState::Voter { retiring: None } => "voter",
        MemberState::Voter { retiring: Some(AfterLeaving::Removed) } => "voter, to be removed",
        MemberState::Voter { retiring: Some(AfterLeaving::Learner) } => "voter, to be learner",
        MemberState::Joining => "joining",
        MemberState::Leaving(AfterLeaving::Removed) => "leaving",
        MemberState::Leaving(AfterLeaving::Learner) => "leaving, to be learner",
    }
}
