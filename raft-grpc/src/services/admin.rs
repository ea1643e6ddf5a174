//! The admin service of the peer port, through which the command line operates a node.
//!
//! The service is off until the engine turns it on. It checks the caller, validates the request,
//! and passes it to the [`Operated`] node. A request has at most 64 KiB, and at most 32 connections
//! of operators are open.
//!
//! The caller needs a certificate of the nodes' authority, unless the node admits anyone who can
//! connect.

mod backup;

use std::fmt;
use std::sync::{Arc, OnceLock};

use kontiki_core::{Change, ChangeSet, GroupId, Index, NodeId, SnapshotSource};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, async_trait};

use self::backup::{BACKUPS_MAX, Scope};
use crate::net::dialer::Dialer;
use crate::net::incoming::{Client, OPERATORS_MAX, Role};
use crate::protocol::proto::operator_server::Operator;
use crate::protocol::proto::place_request::Action as PlaceAction;
use crate::protocol::proto::{
    BackupRequest, InspectRequest, NodeState, PlaceRequest, PlacementState, ReplaceRequest,
    TransferRequest,
};
use crate::protocol::{admin, proto};

/// The size limit of a request.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 << 10;

/// A node that executes the calls of operators.
#[async_trait]
pub trait Operated: Send + Sync + 'static {
    /// Returns the state of the node.
    async fn inspect(&self) -> Result<NodeState, Failure>;

    /// Changes the members, and returns the index of the new configuration.
    async fn change_members(&self, set: ChangeSet) -> Result<Index, Failure>;

    /// Replaces a member by a new one with the same address, and returns the new id.
    async fn replace_member(&self, id: NodeId) -> Result<NodeId, Failure>;

    /// Transfers leadership, and returns the new leader.
    async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<NodeId, Failure>;

    /// Waits until the node has every acknowledged command. Ends within the call timeout.
    async fn catch_up(&self) -> Result<(), Failure>;

    /// Takes a snapshot with every acknowledged command, for a backup. This may take long.
    async fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, Failure>;

    /// Takes one backup of all groups of the hosts, or of the only group of a node. This may take long.
    async fn backup_all_groups(&self) -> Result<Arc<dyn SnapshotSource>, Failure> {
        self.snapshot().await
    }

    /// Activates a version of the service in a group.
    async fn activate_version(&self, _: GroupId, _version: u32) -> Result<(), Failure> {
        Err(Failure::not_an_app())
    }

    /// Declares the state of this node's replica to be that of the group.
    async fn force_state(&self, _: GroupId) -> Result<(), Failure> {
        Err(Failure::not_an_app())
    }

    /// Directs the placement of groups, and returns its state afterwards.
    async fn place(&self, _: Option<PlaceAction>) -> Result<PlacementState, Failure> {
        Err(Failure::not_a_host())
    }
}

/// A failed call, with a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// The call was not executed.
    Refused(String),
    /// The call may have been executed. If it changes nothing, another node may answer it.
    Unavailable(String),
}

impl Failure {
    /// Returns the refusal of a call that only an `App` takes.
    pub fn not_an_app() -> Self {
        Self::Refused("this group runs a StateMachine; use this command on an App".to_owned())
    }

    /// Returns the refusal of a call that only hosts take.
    pub fn not_a_host() -> Self {
        Self::Refused("this node runs a single group; use this command on hosts".to_owned())
    }
}

/// The callers that may operate a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Access {
    /// Callers with a certificate of the nodes' authority.
    Certified,
    /// All callers that can connect.
    Anyone,
}

/// Returns the request for [`change_members`](proto::operator_client::OperatorClient::change_members).
pub fn change_request(set: ChangeSet) -> proto::ChangeSet {
    admin::encode_set(set)
}

struct Served {
    access: Access,
    node: Arc<dyn Operated>,
    /// A permit for each backup that may still begin.
    backups: Arc<Semaphore>,
}

/// The admin service of one node.
pub(crate) struct AdminService {
    id: NodeId,
    dialer: Arc<Dialer>,
    /// The node behind the service, once it is set.
    served: OnceLock<Served>,
    /// The reason why the service is off, if its node has given one.
    refusal: OnceLock<String>,
}

impl fmt::Debug for AdminService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AdminService").field(&self.served.get().map(|served| served.access)).finish()
    }
}

impl AdminService {
    pub(crate) fn new(id: NodeId, dialer: Arc<Dialer>) -> Self {
        Self { id, dialer, served: OnceLock::new(), refusal: OnceLock::new() }
    }

    /// Turns the service on. Only the first call has an effect.
    pub(crate) fn serve(&self, access: Access, node: Arc<dyn Operated>) {
        let backups = Arc::new(Semaphore::new(BACKUPS_MAX));
        self.served.get_or_init(|| Served { access, node, backups });
    }

    /// Sets the reason that callers get while the service is off. Only the first call has an effect.
    pub(crate) fn refuse(&self, reason: String) {
        self.refusal.get_or_init(|| reason);
    }

    /// Returns the node if the caller may operate it.
    fn admit<T>(&self, request: &Request<T>) -> Result<&Served, Status> {
        let Some(served) = self.served.get() else {
            return Err(Status::permission_denied(self.refusal.get().map_or(
                "this peer address has no admin service; for the store, pass a client address in \
                 --endpoints",
                String::as_str,
            )));
        };
        let caller = Client::of(request);
        // Without an authority, a certificate proves nothing.
        let has_authority = self.dialer.has_authority();
        let is_certified = has_authority && caller.is_some_and(|it| it.certificate.is_some());
        if served.access == Access::Certified && !is_certified {
            return Err(Status::permission_denied(match has_authority {
                true => {
                    "this address of the node is not encrypted, so it takes no admin commands; use \
                     an https address with --cacert, --cert and --key, or start the node with \
                     Builder::admin_without_tls() if you trust everyone who can connect to it"
                }
                false => {
                    "this node takes no admin commands, because it cannot check certificates; start \
                     it with Builder::tls and an authority, and pass --cacert, --cert and --key, or \
                     start it with Builder::admin_without_tls() if you trust everyone who can \
                     connect to it"
                }
            }));
        }
        if caller.is_some_and(|caller| !caller.accept_as(Role::Operator, OPERATORS_MAX)) {
            return Err(Status::resource_exhausted(format!(
                "this node has {OPERATORS_MAX} connections of operators; close one, or try again later"
            )));
        }
        Ok(served)
    }

    async fn send_backup(
        &self,
        request: Request<BackupRequest>,
        scope: Scope,
    ) -> Result<Response<backup::Parts>, Status> {
        let Served { node, backups, .. } = self.admit(&request)?;
        log(&request, "backup");
        let permit = Arc::clone(backups).try_acquire_owned().map_err(|_| {
            Status::resource_exhausted(format!(
                "this node is sending {BACKUPS_MAX} backups already; try again when one has ended"
            ))
        })?;
        // Fail before the response begins, so that the caller can try another node.
        node.catch_up().await?;
        let stall_timeout = self.dialer.config.snapshot_stall_timeout;
        Ok(Response::new(backup::send(self.id, Arc::clone(node), scope, stall_timeout, permit)))
    }

    /// Rejects addresses that this node could not connect to.
    fn check_addresses(&self, set: &ChangeSet) -> Result<(), Status> {
        for change in &set.changes {
            let address = match change {
                Change::AddVoter(new) | Change::AddLearner(new) => &new.address,
                Change::SetAddress(_, address) => address,
                _ => continue,
            };
            self.dialer.parse(address).map_err(|reason| {
                Status::invalid_argument(format!(
                    "invalid member address {address:?}: {reason}; write it as host:port"
                ))
            })?;
        }
        Ok(())
    }
}

#[async_trait]
impl Operator for AdminService {
    type BackupStream = backup::Parts;
    type BackupAllGroupsStream = backup::Parts;

    async fn inspect(
        &self,
        request: Request<InspectRequest>,
    ) -> Result<Response<NodeState>, Status> {
        Ok(Response::new(self.admit(&request)?.node.inspect().await?))
    }

    async fn change_members(
        &self,
        request: Request<proto::ChangeSet>,
    ) -> Result<Response<proto::MembersChanged>, Status> {
        let node = &self.admit(&request)?.node;
        log(&request, "change members");
        let set = admin::decode_set(request.into_inner());
        let set = set.map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.check_addresses(&set)?;
        let index = node.change_members(set).await?.0;
        Ok(Response::new(proto::MembersChanged { index }))
    }

    async fn replace_member(
        &self,
        request: Request<ReplaceRequest>,
    ) -> Result<Response<proto::MemberReplaced>, Status> {
        let node = &self.admit(&request)?.node;
        log(&request, "replace member");
        let id = NodeId::new(request.get_ref().member);
        let id = id.ok_or_else(|| Status::invalid_argument("0 is not a valid member id"))?;
        let member = node.replace_member(id).await?.get();
        Ok(Response::new(proto::MemberReplaced { member }))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferRequest>,
    ) -> Result<Response<proto::LeadershipTransferred>, Status> {
        let node = &self.admit(&request)?.node;
        log(&request, "transfer leadership");
        let leader = node.transfer_leadership(NodeId::new(request.get_ref().to)).await?.get();
        Ok(Response::new(proto::LeadershipTransferred { leader }))
    }

    async fn backup(
        &self,
        request: Request<BackupRequest>,
    ) -> Result<Response<backup::Parts>, Status> {
        self.send_backup(request, Scope::Node).await
    }

    async fn backup_all_groups(
        &self,
        request: Request<BackupRequest>,
    ) -> Result<Response<backup::Parts>, Status> {
        self.send_backup(request, Scope::AllGroups).await
    }

    async fn activate_version(
        &self,
        request: Request<proto::ActivateRequest>,
    ) -> Result<Response<proto::VersionActivated>, Status> {
        let node = &self.admit(&request)?.node;
        let proto::ActivateRequest { group, version } = *request.get_ref();
        log(&request, &format!("activate version {version} in group {group}"));
        node.activate_version(GroupId(group), version).await?;
        Ok(Response::new(proto::VersionActivated {}))
    }

    async fn force_state(
        &self,
        request: Request<proto::ForceRequest>,
    ) -> Result<Response<proto::StateForced>, Status> {
        let node = &self.admit(&request)?.node;
        let proto::ForceRequest { group, node: chosen } = *request.get_ref();
        log(&request, &format!("force the state of group {group}"));
        if chosen != self.id.get() {
            return Err(Status::failed_precondition(
                "another node has answered; pass an address that leads only to the chosen node",
            ));
        }
        node.force_state(GroupId(group)).await?;
        Ok(Response::new(proto::StateForced {}))
    }

    async fn place(
        &self,
        request: Request<PlaceRequest>,
    ) -> Result<Response<PlacementState>, Status> {
        let node = &self.admit(&request)?.node;
        let action = request.get_ref().action;
        if let Some(action) = action {
            log(&request, &format!("placement: {action:?}"));
        }
        Ok(Response::new(node.place(action).await?))
    }
}

/// Logs the origin of a call that changes the group or reads its state.
fn log<T>(request: &Request<T>, call: &str) {
    let caller = Client::of(request);
    let remote = caller.and_then(Client::remote);
    let name = caller.and_then(|it| it.certificate.as_ref()?.common_name());
    tracing::info!(call, remote, name, "admin call");
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(message) => Self::failed_precondition(message),
            Failure::Unavailable(message) => Self::unavailable(message),
        }
    }
}
