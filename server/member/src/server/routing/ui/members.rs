//! Describes each member, from its own report and from the leader's view of it.
//!
//! Without a current answer of the leader, this node knows only whether it has a connection to a
//! member. The role is then `unknown` or `unreachable`. The same holds for a member that has not
//! reported to a new leader yet.

use kontiki::NodeId;
use kontiki::status::{RoleKind, Status};
use serde_json::Value;

use super::state::{age_ms, text};
use crate::server::api::Api;
use crate::server::api::overview::{CURRENT_MAX, Peer};
use crate::server::observe::metrics::peer_of;

/// Returns the members, ordered by name, so that each keeps its place on the page.
pub(super) fn describe(api: &Api, status: &Status) -> Vec<Value> {
    let (names, connected) = (api.reader.members(), connected(api));
    let (leadership, membership) = (status.leadership, &status.members.membership);
    let history = api.overview.history();
    let peers = history.peers.as_ref().filter(|peers| {
        let (term, _) = peers.value;
        leadership.leader.is_some() && term == leadership.term.0 && peers.at.elapsed() < CURRENT_MAX
    });
    let peers: &[Peer] = peers.map_or(&[], |peers| &peers.value.1);
    let describe = |id: NodeId| {
        let peer = peers.iter().find(|peer| peer.id == id.get());
        let is_leader = leadership.leader == Some(id);
        let following = if membership.is_learner(id) { "learner" } else { "follower" };
        let report = history.reports.get(&id.get());
        let has_reported = report.is_some_and(|report| report.value.term == leadership.term.0);
        let role = match peer {
            _ if is_leader => "leader",
            _ if id == api.id && leadership.role == RoleKind::Follower => following,
            _ if id == api.id => "candidate",
            Some(peer) if !peer.is_live => "unreachable",
            // A new leader counts every member as live, so that alone proves nothing.
            Some(peer) if peer.lag.is_some() || has_reported => following,
            _ if connected.contains(&id.to_string()) => "unknown",
            Some(_) | None => "unreachable",
        };
        let current = report.filter(|it| role != "unreachable" && it.at.elapsed() < CURRENT_MAX);
        serde_json::json!({
            "id": id.to_string(),
            "name": names.get(&id.get()).map(|it| text(it.name.as_bytes())).unwrap_or_default(),
            "role": role,
            "is_voter": membership.is_voter(id),
            "lag": if is_leader { Some(0) } else { peer.and_then(|peer| peer.lag) },
            "is_current": current.is_some(),
            "rate": current.map(|it| it.value.rate),
            "age_ms": report.map(|it| age_ms(it.at)),
            "term": report.map(|it| it.value.term),
            "bytes": report.map(|it| it.value.bytes),
            "quota": report.and_then(|it| it.value.quota),
        })
    };
    let mut members: Vec<Value> = membership.members().iter().map(|it| describe(it.id)).collect();
    members.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
    members
}

/// Returns the ids of the members to which this node has a connection. The engine tells that only
/// in its metrics.
fn connected(api: &Api) -> Vec<String> {
    let families = kontiki::internal::metrics::families(&api.node);
    let family = families.iter().filter(|family| family.name() == "kontiki_peer_connected");
    let open = family.flat_map(|it| it.get_metric()).filter(|it| it.get_gauge().get_value() > 0.0);
    open.filter_map(peer_of).map(|peer| format!("{peer:x}")).collect()
}
