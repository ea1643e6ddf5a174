//! The placement of embedded hosts. Each host passes on the view of the root's leader.

use kontiki::kontiki_grpc::internal::operator::{
    GroupIds, PlacedHost, PlacementState, ReplicaMove,
};
use serde_json::json;

use super::Answer;
use crate::cli::ids::shown;
use crate::cli::{Align, Table};

/// The most ids in a line.
const IDS_MAX: usize = 20;

fn state(answers: &[Answer]) -> Option<&PlacementState> {
    answers.iter().find_map(|it| it.embedded.as_ref()?.host.as_ref()?.placement.as_ref())
}

/// Returns the hosts, the moves in flight, and the groups that are at risk or pinned.
pub(super) fn text(answers: &[Answer]) -> String {
    let Some(state) = state(answers) else { return String::new() };
    let mut text = hosts(&state.hosts).boxed();
    if !state.moves.is_empty() {
        text += &moves(state).boxed();
    }
    let summary = match &state.obstacle {
        _ if state.is_paused => "paused",
        Some(obstacle) => obstacle,
        None if state.is_at_rest => "at rest",
        None => "working",
    };
    text += &format!("Placement: {summary}\n");
    text.extend(ids(&state.at_risk).map(|it| format!("Groups one failure from an outage: {it}\n")));
    text.extend(ids(&state.pinned).map(|it| format!("Pinned groups, never repaired: {it}\n")));
    text
}

pub(super) fn problems(answers: &[Answer]) -> Vec<String> {
    let Some(state) = state(answers) else { return Vec::new() };
    let blocked = |it: &PlacedHost| {
        Some(format!("the replicas of host {} stay: {}", host_name(it), it.obstacle.as_ref()?))
    };
    let groups = [
        ids(&state.lost)
            .map(|it| format!("lost groups: {it}; start their hosts, or restore a backup")),
        ids(&state.unavailable).map(|it| format!("groups without a majority: {it}")),
    ];
    groups.into_iter().chain(state.hosts.iter().map(blocked)).flatten().collect()
}

fn hosts(hosts: &[PlacedHost]) -> Table {
    let mut table = Table::new([
        ("HOST", Align::Right),
        ("ZONE", Align::Left),
        ("STATE", Align::Left),
        ("REPLICAS", Align::Right),
        ("LEADS", Align::Right),
    ]);
    for host in hosts {
        let draining = if host.is_draining { ", draining" } else { "" };
        table.row([
            host_name(host),
            host.zone.escape_debug().to_string(),
            host.state.clone() + if host.is_drained { ", drained" } else { draining },
            host.replicas.to_string(),
            host.leaders.to_string(),
        ]);
    }
    table.without_empty_columns()
}

fn moves(state: &PlacementState) -> Table {
    let host =
        |id: u64| state.hosts.iter().find(|host| host.id == id).map_or(shown(id, 0, 0), host_name);
    let mut table = Table::new([
        ("MOVING GROUP", Align::Right),
        ("FROM", Align::Right),
        ("TO", Align::Right),
        ("REASON", Align::Left),
    ]);
    for ReplicaMove { group, from, to, reason } in &state.moves {
        let from = from.map(host).unwrap_or_default();
        table.row([name(group), from, host(*to), reason.clone()]);
    }
    table
}

fn ids(groups: &Option<GroupIds>) -> Option<String> {
    let GroupIds { count, first } = groups.as_ref().filter(|it| it.count > 0)?;
    let mut names: Vec<_> = first.iter().take(IDS_MAX).map(name).collect();
    let more = count.saturating_sub(names.len() as u64);
    names.extend((more > 0).then(|| format!("and {more} more")));
    Some(names.join(", "))
}

fn host_name(host: &PlacedHost) -> String {
    shown(host.id, host.given_id, host.generation)
}

fn name(group: &u64) -> String {
    if *group == 0 { "root".to_owned() } else { group.to_string() }
}

pub(super) fn json(state: &PlacementState) -> serde_json::Value {
    let host = |it: &PlacedHost| {
        json!({
            "id": it.id,
            "given_id": if it.given_id == 0 { it.id } else { it.given_id },
            "generation": it.generation,
            "zone": it.zone,
            "state": it.state,
            "is_draining": it.is_draining,
            "is_drained": it.is_drained,
            "replicas": it.replicas,
            "leaders": it.leaders,
            "obstacle": it.obstacle,
        })
    };
    let moved = |it: &ReplicaMove| {
        json!({
            "group": it.group,
            "from": it.from,
            "to": it.to,
            "reason": it.reason,
        })
    };
    let groups = |it: &GroupIds| json!({ "count": it.count, "first": it.first });
    json!({
        "is_paused": state.is_paused,
        "is_at_rest": state.is_at_rest,
        "obstacle": state.obstacle,
        "hosts": state.hosts.iter().map(host).collect::<Vec<_>>(),
        "moves": state.moves.iter().map(moved).collect::<Vec<_>>(),
        "at_risk": state.at_risk.as_ref().map(groups),
        "unavailable": state.unavailable.as_ref().map(groups),
        "lost": state.lost.as_ref().map(groups),
        "pinned": state.pinned.as_ref().map(groups),
    })
}
