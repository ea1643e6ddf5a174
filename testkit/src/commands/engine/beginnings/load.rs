//! The commands and queries of a caller that has connected once, after the beginning, and those of hosts.

use std::convert::Infallible;
use std::sync::Arc;

use kontiki::host::QueryError;
use kontiki::{ExecuteError, GroupId, Host, NotExecuted};
use kontiki_platform::JoinSet;
use kontiki_testkit::history::CallId;
use kontiki_testkit::history::list::{Input, Output};
use kontiki_testkit::world::Machine;

use super::cluster::{Cluster, OUTSIDE, Service};
use crate::commands::engine::service::Command;
use crate::commands::engine::site::pause;

/// Says whether the caller may hear that it has met another cluster.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Refusals {
    Allowed,
    Forbidden,
}

/// Calls each group, until the result is dropped.
pub(super) fn start(cluster: &Arc<Cluster>, refusals: Refusals) -> JoinSet<Infallible> {
    cluster.groups().map(|group| call(Arc::clone(cluster), group, refusals)).collect()
}

/// Calls each group from hosts that have returned alone, with empty disks. No call may succeed.
pub(super) fn start_inside(cluster: &Cluster, machines: &[Machine]) -> JoinSet<()> {
    let mut calls = JoinSet::new();
    for host in machines.iter().filter_map(Machine::service::<Host<Service>>) {
        for group in cluster.groups() {
            let remote = host.remote::<Service>(group, []);
            calls.spawn(async move {
                let result = remote.execute(Command::Append(0, 0)).await;
                assert!(result.is_err(), "group {group} has begun a second time");
            });
        }
    }
    calls
}

pub(super) async fn read_all(cluster: &Cluster) {
    for group in cluster.groups() {
        read(cluster, group).await.expect("there is no fault");
    }
}

async fn call(cluster: Arc<Cluster>, group: GroupId, refusals: Refusals) -> Infallible {
    let mut dice = cluster.world.dice();
    loop {
        pause(&mut dice, 500).await;
        if dice.chance(300) {
            drop(read(&cluster, group).await);
            continue;
        }
        let number = 1 + dice.below(1 << 48);
        let call = begin(&cluster, group, Input::Append(number));
        match cluster.remote(group).execute(Command::Append(0, number)).await {
            Ok(length) => end(&cluster, call, Output::Appended(length[0])),
            Err(ExecuteError::NotExecuted(reason)) => {
                let is_right =
                    matches!(reason, NotExecuted::Unavailable | NotExecuted::Unreachable(_))
                        || refusals == Refusals::Allowed;
                assert!(is_right, "the cluster is only unavailable, but {reason}");
                cluster.facts().history.refused(call);
            }
            Err(error) => assert_eq!(error, ExecuteError::Unknown),
        }
    }
}

async fn read(cluster: &Cluster, group: GroupId) -> Result<(), QueryError> {
    let call = begin(cluster, group, Input::Read);
    let list = cluster.remote(group).query(Service::LIST, 0).await?;
    end(cluster, call, Output::List(list));
    Ok(())
}

fn begin(cluster: &Cluster, group: GroupId, input: Input) -> CallId {
    let facts = &mut *cluster.facts();
    facts.events += 1;
    facts.history.call(OUTSIDE, facts.events, format!("group {group}"), input)
}

fn end(cluster: &Cluster, call: CallId, output: Output) {
    let facts = &mut *cluster.facts();
    facts.events += 1;
    facts.answers += 1;
    facts.history.ok(call, facts.events, output);
}
