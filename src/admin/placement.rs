//! Admin service: the RPCs for *placement*, the rebalancer of a multi-Raft cluster. An operator
//! drains a host, pins a group to its hosts, pauses all moves, or asks for the status.
//!
//! An action is first recorded in the root (the group of all hosts). The reply then has the status
//! of the rebalancer's next round. A plain status request of a host takes the last round instead,
//! and omits placement if that takes more than a second.

use std::time::Duration;

use kontiki_core::GroupId;
use kontiki_driver::protocol::Directive;
use kontiki_grpc::internal::operator::{
    GroupIds, PlaceAction, PlacedHost, PlacementState, ReplicaMove,
};
use tokio::time::timeout;

use super::groups::LISTED_MAX;
use crate::host::{Freshness, HostError, HostPlacement, HostService, Move, PlacementStatus};
use crate::status::GivenId;

/// The time for which a status request to a host waits for the leader of the root.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn inspect(host: &HostService) -> Option<PlacementState> {
    timeout(STATUS_TIMEOUT, host.placement(Freshness::Last))
        .await
        .ok()?
        .ok()
        .map(|status| describe(host, status))
}

pub(super) async fn place(
    service: &HostService,
    action: Option<PlaceAction>,
) -> Result<PlacementState, HostError> {
    let host = match action {
        Some(PlaceAction::Drain(id) | PlaceAction::Undrain(id)) => service.present_id(id),
        _ => 0,
    };
    if let Some(action) = action {
        let directive = match action {
            PlaceAction::Drain(_) => Directive::Drain(host),
            PlaceAction::Undrain(_) => Directive::Undrain(host),
            PlaceAction::Pin(group) => Directive::Pin(group),
            PlaceAction::Unpin(group) => Directive::Unpin(group),
            PlaceAction::IsPaused(true) => Directive::Pause,
            PlaceAction::IsPaused(false) => Directive::Resume,
        };
        service.direct(directive).await?;
    }
    Ok(PlacementState { host, ..describe(service, service.placement(Freshness::Next).await?) })
}

fn describe(service: &HostService, status: PlacementStatus) -> PlacementState {
    let ids = |groups: Vec<GroupId>| GroupIds {
        count: groups.len() as u64,
        first: groups.iter().take(LISTED_MAX).map(|it| it.0).collect(),
    };
    PlacementState {
        is_paused: status.is_paused,
        is_at_rest: status.is_at_rest,
        obstacle: status.obstacle,
        hosts: status
            .hosts
            .into_iter()
            .map(|host| describe_host(service.given_id(host.id), host))
            .collect(),
        moves: status.moves.into_iter().take(LISTED_MAX).map(describe_move).collect(),
        at_risk: Some(ids(status.at_risk)),
        unavailable: Some(ids(status.unavailable)),
        lost: Some(ids(status.lost)),
        pinned: Some(ids(status.pinned)),
        host: 0,
    }
}

fn describe_host(GivenId { id: given_id, generation }: GivenId, host: HostPlacement) -> PlacedHost {
    let state = host.state.to_string();
    let HostPlacement { id, zone, is_draining, is_drained, replicas, leaders, obstacle, .. } = host;
    PlacedHost {
        id,
        given_id,
        generation,
        zone,
        state,
        is_draining,
        is_drained,
        replicas,
        leaders,
        obstacle,
    }
}

fn describe_move(Move { group, from, to, reason, .. }: Move) -> ReplicaMove {
    ReplicaMove { group: group.0, from, to, reason: reason.to_string() }
}
