//! The two sides of [`Builder::auto_join`].
//!
//! A node that no group expects sends a request to a member, which proposes it like any other membership
//! change. The node then finds its place as if an operator had announced it.

use kontiki_core::{Change, ChangeError, ChangeSet, NewMember, NodeId};
use kontiki_grpc::GrpcTransport;
use kontiki_grpc::internal::{Found, JoinRequest};

use super::Builder;
use crate::engine::link::Link;
use crate::engine::meters::Meters;
use crate::error::{ChangeMembershipError, StartError};

/// The role for which a node [asks](Builder::auto_join).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinAs {
    /// The node votes once it has caught up, and then counts for the majority.
    Voter,
    /// The node receives the log, but does not vote.
    Learner,
}

impl Builder {
    /// Lets new nodes add themselves to the group. Use it on all nodes: a member accepts such requests,
    /// and a node that the group does not know asks for this `role`.
    ///
    /// All nodes can then have the same settings. Those that [`members`](Self::members) lists found the
    /// group as voters. Any other node needs its own [`address`](Self::address), and asks the listed ones,
    /// or those in [`join`](Self::join).
    ///
    /// **Anyone who can connect may join, and read the whole state**, unless the nodes have a
    /// [`secret`](Self::secret) or [certificates](Self::tls).
    #[must_use]
    pub fn auto_join(mut self, role: JoinAs) -> Self {
        self.joins_as = Some(role);
        self
    }

    /// Lets a node that is no founder look for its group at the addresses of the founders.
    pub(super) fn join_unless_founder(&mut self) -> Result<(), StartError> {
        if self.joins_as.is_none() || self.founders.iter().any(|(id, _)| *id == self.id) {
            return Ok(());
        }
        self.join.extend(self.founders.drain(..).map(|(_, address)| address));
        if !self.join.is_empty() && self.address.is_none() {
            return Err(StartError::Settings(format!(
                "node {:#} is not among the members, so it needs an address to join with; set it with \
                 Builder::address",
                self.id
            )));
        }
        Ok(())
    }

    /// Asks these members in turn to add this node, or why it was not replaced. Returns the last obstacle.
    pub(super) async fn ask_for_place(
        &self,
        members: &[Found],
        id: NodeId,
        has_lost_disk: bool,
    ) -> Result<Result<(), String>, StartError> {
        let settings = self.transport(id)?;
        let metadata = self.metadata.iter().rfind(|(member, _)| *member == self.id);
        let mut outcome = Ok(());
        for found in members {
            let stored = found.group.membership.member(id).map(|member| member.address.as_str());
            let request = JoinRequest {
                cluster: found.group.cluster.0,
                node: id.get(),
                address: self.given_address().or(stored).unwrap_or_default().to_owned(),
                is_voter: self.joins_as == Some(JoinAs::Voter),
                metadata: metadata.map(|(_, text)| text.clone()).unwrap_or_default(),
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

/// The requests that a member grants.
#[derive(Clone, Copy)]
pub(super) struct Grants {
    pub(super) joins: bool,
    pub(super) rejoins: bool,
}

/// Answers requests to join. A member that does not accept them says so.
pub(super) fn serve<R: Send + 'static>(transport: &GrpcTransport, link: Link<R>, grants: Grants) {
    transport.serve_joins(Box::new(move |id, request| {
        Box::pin(answer(link.clone(), grants, id, request))
    }));
}

async fn answer<R: Send + 'static>(
    link: Link<R>,
    grants: Grants,
    id: NodeId,
    request: JoinRequest,
) -> Result<(), String> {
    let JoinRequest { address, is_voter, metadata, has_lost_disk, .. } = request;
    if !grants.joins && !has_lost_disk {
        return Err(
            "it accepts no requests to join; start the members with Builder::auto_join".to_owned()
        );
    }
    let Some(leader) = link.leadership().current().leader else {
        return Err(
            "the group has no leader; start a majority of its voters, or recover the group with \
                    Builder::recover if their disks are lost"
                .to_owned(),
        );
    };
    let status = link.current_status();
    let peers = link.metrics.meters.get().map(Meters::peers).unwrap_or_default();
    let is_running = status.id == id || peers.get(&id).is_some_and(|peer| peer.connected);
    if let Some(other) =
        status.members.membership.member(id).filter(|other| is_running && other.address != address)
    {
        return Err(format!(
            "member {id:#} is running at {}; give this node an id of its own",
            other.address
        ));
    }
    if has_lost_disk {
        let advice = match (grants.rejoins, link.leadership().current().is_leader()) {
            (true, true) => {
                format!("check that it reaches {address}, and a majority of the other voters")
            }
            (true, false) => format!("check that it reaches {address}, and has the setting rejoin"),
            (false, _) => "start it with Builder::rejoin too".to_owned(),
        };
        return Err(format!("node {leader:#} leads; {advice}"));
    }
    let new = NewMember { id, address: address.clone() };
    let add = if is_voter { Change::AddVoter(new) } else { Change::AddLearner(new) };
    let changes = vec![add, Change::SetMetadata(id, metadata)];
    match link.change_membership(ChangeSet { changes, ..ChangeSet::default() }).await {
        Ok(_) => {
            tracing::info!(node = %id.display(), address, is_voter, "a node has asked to join, and was added")
        }
        // The answer to an earlier request was lost.
        Err(ChangeMembershipError::Refused(ChangeError::DuplicateMember(_))) => {}
        Err(error) => return Err(error.to_string()),
    }
    Ok(())
}
