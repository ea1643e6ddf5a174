//! The groups of embedded hosts.

use kontiki::kontiki_grpc::internal::operator::{GroupState, HostState};
use serde_json::json;

use super::Answer;
use crate::cli::{Align, Table};

/// The maximum number of failed groups of a host that are reported one by one.
const FAILURES_MAX: usize = 10;

fn hosts(answers: &[Answer]) -> impl Iterator<Item = (&Answer, &HostState)> {
    answers.iter().filter_map(|answer| Some((answer, answer.embedded.as_ref()?.host.as_ref()?)))
}

/// Returns the numbers of the groups of each host, if there are hosts.
pub(super) fn summary(answers: &[Answer]) -> Option<Table> {
    hosts(answers).next()?;
    let numbers = ["GROUPS", "LEADS", "ASLEEP", "WITHOUT LEADER", "LACK A MEMBER", "FAILED"]
        .map(|it| (it, Align::Right));
    let mut table = Table::new([("ENDPOINT", Align::Left)].into_iter().chain(numbers));
    for (answer, host) in hosts(answers) {
        let numbers =
            [host.groups, host.leading, host.asleep, host.leaderless, host.incomplete, host.failed];
        table
            .row([answer.endpoint.to_string()].into_iter().chain(numbers.map(|it| it.to_string())));
    }
    Some(table)
}

/// Returns a row for each replica that the hosts have listed.
pub(super) fn list(answers: &[Answer]) -> Table {
    let mut table = Table::new([
        ("GROUP", Align::Right),
        ("KIND", Align::Left),
        ("ENDPOINT", Align::Left),
        ("ROLE", Align::Left),
        ("TERM", Align::Right),
        ("APPLIED", Align::Right),
        ("ASLEEP", Align::Left),
        ("HOSTS", Align::Left),
        ("MISSING", Align::Left),
    ]);
    let replicas =
        hosts(answers).flat_map(|(answer, host)| host.listed.iter().map(move |it| (answer, it)));
    let mut replicas: Vec<_> = replicas.collect();
    replicas.sort_by_key(|(_, group)| group.id);
    for (answer, group) in replicas {
        table.row([
            group.id.to_string(),
            group.kind.escape_debug().to_string(),
            answer.endpoint.to_string(),
            group.role.clone(),
            group.term.to_string(),
            group.applied.to_string(),
            group.is_asleep.to_string(),
            numbers(&group.hosts),
            numbers(&group.missing_hosts),
        ]);
    }
    table
}

pub(super) fn problems(host: &HostState) -> impl Iterator<Item = String> {
    let failure = |it: &GroupState| Some(format!("group {}: {}", it.id, it.failure.as_ref()?));
    let counts = [
        ("without a leader", host.leaderless, ""),
        (
            "that lack a member",
            host.incomplete,
            "; start the missing hosts, move their replicas, or salvage a group without a majority",
        ),
    ];
    let counts = counts.into_iter().filter(|(_, count, _)| *count > 0);
    let failures = host.listed.iter().filter_map(failure).take(FAILURES_MAX);
    failures.chain(counts.map(|(which, count, advice)| {
        format!("groups {which}: {count}; --groups lists them{advice}")
    }))
}

pub(super) fn host_json(host: &HostState) -> serde_json::Value {
    let group = |it: &GroupState| {
        json!({
            "id": it.id,
            "kind": it.kind,
            "role": it.role,
            "term": it.term,
            "leader": (it.leader != 0).then_some(it.leader),
            "hosts": it.hosts,
            "missing_hosts": it.missing_hosts,
            "applied": it.applied,
            "is_asleep": it.is_asleep,
            "failure": it.failure,
        })
    };
    json!({
        "groups": host.groups,
        "leading": host.leading,
        "asleep": host.asleep,
        "leaderless": host.leaderless,
        "incomplete": host.incomplete,
        "failed": host.failed,
        "placement": host.placement.as_ref().map(super::placement::json),
        "listed": host.listed.iter().map(group).collect::<Vec<_>>(),
    })
}

/// Formats hosts in decimal, as the calls of a host take them.
fn numbers(hosts: &[u64]) -> String {
    hosts.iter().map(u64::to_string).collect::<Vec<_>>().join(",")
}
