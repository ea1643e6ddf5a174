//! The client side of the join RPC: asks the group to add this node, or to keep it.
//!
//! A group replaces a member whose disk seems lost by a *successor*: a new member with the next id
//! of the same node. If the old member runs with its disk after all, it would wait forever to be
//! replaced. So it asks the leader to cancel the replacement, once per election timeout, until it
//! has no successor. It does so after its start, and again whenever a successor has joined.

use std::sync::Weak;

use kontiki_driver::life::{Claim, Refusal, Request, successor};
use kontiki_grpc::{GrpcTransport, Identity};
use tokio::time::sleep;

use super::wire;
use crate::engine::link::Link;
use crate::status::Members;

/// Sends a join request to the member at `address`. `transport` handles the leader's call back.
pub(crate) fn ask(
    transport: &GrpcTransport,
    address: &str,
    request: &Request,
) -> impl Future<Output = Result<(), Refusal>> + Send + use<> {
    let asking = transport.ask_to_join(address, wire::request(transport.identity(), request));
    async move { wire::read_response(asking.await.map_err(Refusal::Failed)?) }
}

/// Asks the group to cancel the replacement of this running member, whenever the group has given up
/// its disk as lost. Otherwise the member would retire forever, waiting for a successor that no
/// longer exists.
pub(super) async fn keep_membership<R: Send + 'static>(
    link: &Link<R>,
    transport: &Weak<GrpcTransport>,
    address: String,
) -> Option<()> {
    let Identity { node: id, incarnation, .. } = transport.upgrade()?.identity();
    let request =
        Request { id, address, claim: Claim::KeptDisk(incarnation), metadata: String::new() };
    let has_place = |members: Members| successor(&members.membership, id).is_none();
    // An operator may announce the replacement of a running member, so only a successor that has
    // joined counts.
    let is_given_up = |members: &Members| {
        successor(&members.membership, id).is_some_and(|next| next.incarnation.is_some())
    };
    loop {
        while !link.newest_members().await.is_ok_and(has_place) {
            let group = link.members.borrow().membership.clone();
            let leader = link.leadership().current().leader.and_then(|id| group.member(id));
            if let Some(leader) = leader.filter(|_| successor(&group, id).is_some()) {
                // This node may lead, and then has no address among the members.
                let address = if leader.id == id { &request.address } else { &leader.address };
                let asking = ask(&*transport.upgrade()?, address, &request);
                if let Err(refusal) = asking.await {
                    tracing::info!(%refusal, "this member is being replaced, although it has its disk");
                }
            }
            sleep(link.election_timeout).await;
        }
        link.members.clone().wait_for(is_given_up).await.ok()?;
    }
}
