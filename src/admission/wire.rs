//! Converts join requests and their refusals to and from the protobuf messages of the transport.
//!
//! Every refusal travels both as a code and as text. A response without the text is a success, and
//! an unknown or incomplete code falls back to the text. A request is refused unless its sender is
//! a *generation* of the node that it names: that id plus a multiple of 2^32.

use std::time::Duration;

use kontiki_core::{Incarnation, NodeId};
use kontiki_driver::life::{Claim, ID_STEP, Refusal, Request};
use kontiki_grpc::Identity;
use kontiki_grpc::internal::{JoinReason as Reason, JoinRequest, JoinResponse};

pub(super) fn request(sender: Identity, request: &Request) -> JoinRequest {
    let Request { id, address, claim, metadata } = request.clone();
    JoinRequest {
        cluster: sender.cluster.0,
        node: sender.node.get(),
        address,
        is_voter: claim == Claim::NewVoter,
        metadata,
        has_lost_disk: claim == Claim::LostDisk,
        given_id: id.get(),
        kept_disk: if let Claim::KeptDisk(disk) = claim { Some(disk.get()) } else { None },
        session: 0, // The transport adds it.
    }
}

pub(super) fn read_request(node: NodeId, request: JoinRequest) -> Result<Request, Refusal> {
    let JoinRequest { address, is_voter, metadata, has_lost_disk, given_id, kept_disk, .. } =
        request;
    let id = NodeId::new(given_id).unwrap_or(node);
    if !node.get().wrapping_sub(id.get()).is_multiple_of(ID_STEP) {
        return Err(Refusal::Failed(format!("node {node:#} is no generation of node {id:#}")));
    }
    let claim = match kept_disk.and_then(Incarnation::new) {
        Some(disk) => Claim::KeptDisk(disk),
        None if has_lost_disk => Claim::LostDisk,
        None if is_voter => Claim::NewVoter,
        None => Claim::NewLearner,
    };
    Ok(Request { id, address, claim, metadata })
}

pub(super) fn response(outcome: Result<(), Refusal>) -> JoinResponse {
    let Err(refusal) = outcome else { return JoinResponse::default() };
    let obstacle = Some(refusal.to_string());
    let remaining_ms = refusal.retry_after().as_millis().try_into().unwrap_or(u32::MAX);
    let (reason, member, address) = match refusal {
        Refusal::NoLeader => (Reason::NoLeader, None, None),
        Refusal::NotLeader { leader, address } => (Reason::NotLeader, Some(leader), Some(address)),
        Refusal::NoJoins => (Reason::NoJoins, None, None),
        Refusal::NoRejoins => (Reason::NoRejoins, None, None),
        Refusal::Changing => (Reason::Changing, None, None),
        Refusal::Running { member, address } => (Reason::Running, Some(member), Some(address)),
        Refusal::AddressTaken(member) => (Reason::AddressTaken, Some(member), None),
        Refusal::Undecided { member, .. } => (Reason::Undecided, Some(member), None),
        Refusal::NotCalledBack(address) => (Reason::NotCalledBack, None, Some(address)),
        Refusal::Failed(_) => (Reason::Unspecified, None, None),
    };
    JoinResponse {
        obstacle,
        reason: reason.into(),
        member: member.map(NodeId::get),
        address,
        remaining_ms,
    }
}

pub(super) fn read_response(response: JoinResponse) -> Result<(), Refusal> {
    let reason = response.reason();
    let Some(obstacle) = response.obstacle else { return Ok(()) };
    let remaining = Duration::from_millis(response.remaining_ms.into());
    Err(match (reason, response.member.and_then(NodeId::new), response.address) {
        (Reason::NoLeader, ..) => Refusal::NoLeader,
        (Reason::NotLeader, Some(leader), Some(address)) => Refusal::NotLeader { leader, address },
        (Reason::NoJoins, ..) => Refusal::NoJoins,
        (Reason::NoRejoins, ..) => Refusal::NoRejoins,
        (Reason::Changing, ..) => Refusal::Changing,
        (Reason::Running, Some(member), Some(address)) => Refusal::Running { member, address },
        (Reason::AddressTaken, Some(member), _) => Refusal::AddressTaken(member),
        (Reason::Undecided, Some(member), _) => Refusal::Undecided { member, remaining },
        (Reason::NotCalledBack, _, Some(address)) => Refusal::NotCalledBack(address),
        _ => Refusal::Failed(obstacle),
    })
}
