//! Asks a group for a place.

use kontiki_core::{Incarnation, NodeId};
use kontiki_driver::life::{Need, next_id};
use kontiki_grpc::internal::{Found, JoinRequest};
use kontiki_grpc::{Discovered, GrpcTransport, Identity, Inbound};
use tokio::sync::mpsc;

use super::listen::{addresses, bind_as};
use super::plan::Plan;
use super::servers::Servers;
use super::settings::JoinAs;
use crate::error::{StartError, StartErrorKind as Kind, advice};

/// The requests of one start.
pub(super) struct Requester<'a> {
    plan: &'a Plan,
    knocking: Option<Knocking>,
}

impl<'a> Requester<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        Self { plan, knocking: None }
    }

    /// Asks once. Returns the error of the start in case the node gets no place in time.
    pub(super) async fn send(
        &mut self,
        members: &[Found],
        id: NodeId,
        need: Need,
    ) -> Result<StartError, StartError> {
        let group = &members[0].group;
        if need == Need::Replacement {
            if self.knocking.is_none() {
                self.knocking = Some(Knocking::begin(self.plan, id, group).await?);
            }
            let obstacle =
                self.ask_for_place(&members[..1], id, true).await?.err().unwrap_or_default();
            return Ok(Kind::DiskLost.error(format!(
                "member {id:#} has joined with another disk, {} is empty, and no leader has replaced \
                 the member; {obstacle}; {}",
                self.plan.settings.data_dir.display(),
                advice::NOT_REPLACED
            )));
        }
        let id = next_id(id).filter(|_| need == Need::Return).unwrap_or(id);
        // The group may have dropped the member for which this node still listens.
        self.end().await;
        // A node that cannot listen must not become a member.
        drop(bind_as(&self.plan.settings, id, &group.membership).await?);
        let obstacle = self.ask_for_place(members, id, false).await?.err();
        let obstacle =
            obstacle.unwrap_or_else(|| "wait until the members have its entry".to_owned());
        Ok(Kind::NotMember.error(format!(
            "the group has not added node {id:#}; {obstacle}; {}",
            advice::NOT_ADDED
        )))
    }

    /// Frees the addresses of the node.
    pub(super) async fn end(&mut self) {
        if let Some(knocking) = self.knocking.take() {
            knocking.end().await;
        }
    }

    /// Asks these members in turn to add this node, or why it was not replaced. Returns the last obstacle.
    async fn ask_for_place(
        &self,
        members: &[Found],
        id: NodeId,
        has_lost_disk: bool,
    ) -> Result<Result<(), String>, StartError> {
        let settings = self.plan.transport(id)?;
        let mut outcome = Ok(());
        for found in members {
            let stored = found.group.membership.member(id).map(|member| member.address.as_str());
            let request = JoinRequest {
                cluster: found.group.cluster.0,
                node: id.get(),
                address: self
                    .plan
                    .settings
                    .given_address()
                    .or(stored)
                    .unwrap_or_default()
                    .to_owned(),
                is_voter: self.plan.settings.joins_as == Some(JoinAs::Voter),
                metadata: self.plan.settings.own_metadata().unwrap_or_default().to_owned(),
                has_lost_disk,
            };
            let asked = found.ask_to_join(request, &settings).await;
            outcome =
                asked.map_err(|obstacle| format!("node {:#} says: {obstacle}", found.group.node));
            if outcome.is_ok() {
                break;
            }
        }
        Ok(outcome)
    }
}

/// A transport that shows the members that a node has another disk. It drops all messages.
struct Knocking {
    transport: GrpcTransport,
    servers: Servers,
}

impl Knocking {
    async fn begin(plan: &Plan, node: NodeId, group: &Discovered) -> Result<Self, StartError> {
        // Fail before the member is replaced if its certificate names the old id.
        next_id(node).map(|next| plan.transport(next)).transpose()?;
        tracing::warn!(node = %node.display(), "this member has lost its disk; waiting for the leader to replace it");
        let listeners = bind_as(&plan.settings, node, &group.membership).await?;
        let incarnation = Incarnation::new(kontiki_platform::random() | 1).expect("an odd number");
        let identity = Identity { cluster: group.cluster, node, incarnation };
        let (control, bulk, events) = (mpsc::channel(1).0, mpsc::channel(1).0, mpsc::channel(1).0);
        let inbound = Inbound { control, bulk, events, snapshots: None };
        let settings = plan.transport(node)?;
        let transport =
            GrpcTransport::start(identity, settings, &addresses(&group.membership), inbound);
        let transport = transport.map_err(|error| Kind::Transport.error(error))?;
        plan.settings.port.iter().for_each(|port| transport.mount(port));
        let servers = Servers::start(&transport, listeners);
        Ok(Self { transport, servers })
    }

    /// Closes the connections and frees the addresses.
    async fn end(self) {
        self.transport.shutdown();
        self.servers.close().await;
    }
}
