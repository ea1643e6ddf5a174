//! The groups of embedded hosts.

use kontiki::kontiki_grpc::operator::{GroupState, HostState};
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
    let numbers =
        ["GROUPS", "LEADS", "ASLEEP", "WITHOUT LEADER", "FAILED"].map(|it| (it, Align::Right));
    let mut table = Table::new([("ENDPOINT", Align::Left)].into_iter().chain(numbers));
    for (answer, host) in hosts(answers) {
        let numbers = [host.groups, host.leading, host.asleep, host.leaderless, host.failed];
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
            host_ids(group).join(","),
        ]);
    }
    table
}

pub(super) fn problems(host: &HostState) -> impl Iterator<Item = String> {
    let failure = |it: &GroupState| Some(format!("group {}: {}", it.id, it.failure.as_ref()?));
    let leaderless = format!("groups without a leader: {}; --groups lists them", host.leaderless);
    let failures = host.listed.iter().filter_map(failure).take(FAILURES_MAX);
    failures.chain((host.leaderless > 0).then_some(leaderless))
}

pub(super) fn host_json(host: &HostState) -> serde_json::Value {
    let group = |it: &GroupState| {
        json!({
            "id": it.id,
            "kind": it.kind,
            "role": it.role,
            "term": it.term,
            "leader": (it.leader != 0).then(|| format!("{:x}", it.leader)),
            "hosts": host_ids(it),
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
        "failed": host.failed,
        "listed": host.listed.iter().map(group).collect::<Vec<_>>(),
    })
}

fn host_ids(group: &GroupState) -> Vec<String> {
    group.hosts.iter().map(|id| format!("{id:x}")).collect()
}
