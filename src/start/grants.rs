//! Answers the requests of nodes for a place in the group.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{Change, ChangeError, ChangeSet, NewMember, NodeId};
use kontiki_grpc::GrpcTransport;
use kontiki_grpc::internal::JoinRequest;
use tokio::time::sleep;

use crate::engine::link::Link;
use crate::engine::meters::Meters;
use crate::error::ChangeMembershipError;
use crate::handle::Handle;
use crate::status::ids::current_id;

/// The time between two looks of a member at the disks that it has refused.
const WATCH_PAUSE: Duration = Duration::from_millis(250);

/// The requests that a member grants.
#[derive(Clone, Copy, Debug)]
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

/// Replaces the members whose disks this node refuses, while it leads and until it stops.
pub(super) fn watch_disks<R: Send + 'static>(node: &Handle<R>, meters: Meters) {
    let (link, stopped) = (node.link(), node.stopped());
    kontiki_platform::spawn(async move {
        tokio::select! {
            biased;
            () = replace_refused(link, meters) => {}
            _ = stopped => {}
        }
    });
}

async fn replace_refused<R: Send + 'static>(link: Link<R>, meters: Meters) {
    // The refused disks of members that have come back with the right one since.
    let mut outdated = BTreeMap::new();
    loop {
        sleep(WATCH_PAUSE).await;
        let peers = meters.peers();
        outdated.retain(|id, _| peers.contains_key(id));
        for (id, peer) in peers {
            let Some(refused) = peer.refused_incarnation else { continue };
            if peer.connected {
                outdated.insert(id, refused);
            }
            let group = link.members.borrow().membership.clone();
            let is_lost = outdated.get(&id) != Some(&refused)
                && group.member(id).is_some_and(|member| member.incarnation != Some(refused))
                && current_id(&group, id) == id;
            if is_lost && link.fencing_token().is_some() {
                match link.replace_member(id).await {
                    Ok(new) => {
                        tracing::warn!(id = %id.display(), new = %new.display(), "replacing a member that lost its disk")
                    }
                    Err(error) => {
                        tracing::debug!(id = %id.display(), %error, "cannot replace a member yet")
                    }
                }
            }
        }
    }
}
