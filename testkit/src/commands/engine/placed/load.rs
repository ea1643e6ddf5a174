//! The commands and queries of the caller outside, and the checks that need their order.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use kontiki::host::{QueryError, Remote};
use kontiki::{Consistency, ExecuteError, GroupId, Host, NotExecuted};
use kontiki_platform::JoinSet;
use kontiki_testkit::history::list::{Input, Output};
use kontiki_testkit::history::{self, CallId};
use kontiki_testkit::world::Machine;
use tokio::time::{sleep, timeout};

use super::cluster::{Cluster, GROUPS, OUTSIDE, REPLICAS, Service};
use crate::commands::engine::service::Command;
use crate::commands::engine::site::pause;

const CALLERS: usize = 4;

/// A command, with the events of its call and of its success.
#[derive(Debug)]
pub(super) struct Append {
    number: u64,
    began: u64,
    ended: Option<u64>,
}

/// Calls all groups, disturbs the caller's connections, and watches the voters, until it is dropped.
pub(super) fn start(cluster: &Arc<Cluster>, pause_ms: u64) -> JoinSet<Infallible> {
    let mut tasks: JoinSet<_> = (0..CALLERS).map(|_| call(Arc::clone(cluster), pause_ms)).collect();
    tasks.spawn(disturb(Arc::clone(cluster)));
    tasks
}

/// Appends to each group until it is dropped. A group that stalls does not delay the others.
pub(super) fn start_writers(cluster: &Arc<Cluster>) -> JoinSet<Infallible> {
    let write = |group| {
        let cluster = Arc::clone(cluster);
        async move {
            let mut dice = cluster.world.dice();
            loop {
                pause(&mut dice, 150).await;
                append(&cluster, group, 1 + dice.below(1 << 48)).await;
            }
        }
    };
    (0..=GROUPS).map(GroupId).map(write).collect()
}

async fn disturb(cluster: Arc<Cluster>) -> Infallible {
    let mut dice = cluster.world.dice();
    let network = cluster.world.network();
    loop {
        sleep(Duration::from_millis(200)).await;
        let machine = cluster.any_machine();
        match dice.below(40) {
            0 => network.cut_one_way(machine.id(), OUTSIDE),
            1..4 => network.reset(machine.id(), OUTSIDE),
            _ => {}
        }
        let replicas = cluster.replicas_on(&machine).await.into_iter();
        let placed = replicas.filter(|replica| replica.id.0 <= GROUPS);
        for status in placed.filter_map(|replica| replica.status) {
            let voters = status.members.membership.voters().len();
            assert!(voters == 0 || voters == REPLICAS, "a group has {:?}", status.members);
        }
    }
}

async fn call(cluster: Arc<Cluster>, pause_ms: u64) -> Infallible {
    let mut dice = cluster.world.dice();
    loop {
        pause(&mut dice, pause_ms).await;
        let group = GroupId(dice.below(GROUPS + 1));
        match dice.below(30) {
            0 => assert!(remote(&cluster, group).execute(Command::Panic(0)).await.is_err()),
            1 => drop(timeout(Duration::from_secs(2), wait_for_more(&cluster, group)).await),
            2..7 => drop(read(&cluster, group).await),
            7..10 => drop(read_on(&cluster, &cluster.any_machine(), group).await),
            _ => append(&cluster, group, 1 + dice.below(1 << 48)).await,
        }
    }
}

async fn append(cluster: &Cluster, group: GroupId, number: u64) {
    use NotExecuted::{Overloaded, ReplicaDown, Unavailable, Unreachable};
    let (call, began) = begin(cluster, group, Input::Append(number));
    let position = cluster.facts().appends.len();
    cluster.facts().appends.push(Append { number, began, ended: None });
    match remote(cluster, group).execute(Command::Append(0, number)).await {
        Ok(length) => {
            let ended = end(cluster, call, Output::Appended(length[0]));
            cluster.facts().appends[position].ended = Some(ended);
        }
        Err(ExecuteError::NotExecuted(
            Unavailable | Unreachable(_) | Overloaded | ReplicaDown(_),
        )) => cluster.facts().history.refused(call),
        Err(error) => assert_eq!(error, ExecuteError::Unknown),
    }
}

async fn read(cluster: &Cluster, group: GroupId) -> Result<Vec<u64>, QueryError> {
    let (call, _) = begin(cluster, group, Input::Read);
    let list = remote(cluster, group).query(Service::LIST, 0).await;
    assert!(matches!(list, Ok(_) | Err(QueryError::Unavailable(_))), "{list:?}");
    list.inspect(|list| _ = end(cluster, call, Output::List(list.clone())))
}

async fn wait_for_more(cluster: &Cluster, group: GroupId) -> Result<(), QueryError> {
    let remote = remote(cluster, group);
    let stale = Consistency::Stale { at_least: kontiki::Index::ZERO };
    let seen = remote.query_with(stale, Service::LIST, 0).await?;
    let (call, _) = begin(cluster, group, Input::Read);
    let list = remote.query(Service::LONGER, (0, seen.len())).await?;
    assert!(list.len() > seen.len() && list.starts_with(&seen), "{seen:?} became {list:?}");
    end(cluster, call, Output::List(list));
    Ok(())
}

/// Checks that a cluster without faults answers the caller.
pub(super) async fn check_answers(cluster: &Cluster) {
    for group in (0..=GROUPS).map(GroupId) {
        read(cluster, group).await.expect("there is no fault");
    }
    let panicked = remote(cluster, GroupId(1)).execute(Command::Panic(0)).await;
    let is_rejected = matches!(panicked, Err(ExecuteError::NotExecuted(NotExecuted::Rejected(_))));
    assert!(is_rejected, "without faults, a command that panics gets {panicked:?}");
}

/// Reads a group through a host, which may be a follower or be unreachable for the others.
pub(super) async fn read_on(
    cluster: &Cluster,
    machine: &Machine,
    group: GroupId,
) -> Result<(), String> {
    let read = async move |host: Host<Service>| match group {
        GroupId::ROOT => {
            host.root().read(|lists| lists.list(0)).await.map_err(|error| error.to_string())
        }
        _ => {
            let list = host.remote::<Service>(group, []).query(Service::LIST, 0).await;
            list.map_err(|error| error.to_string())
        }
    };
    let (call, _) = begin(cluster, group, Input::Read);
    let list = cluster.call_on(machine, read).await?;
    end(cluster, call, Output::List(list));
    Ok(())
}

pub(super) fn check_history(cluster: &Cluster) {
    history::check(&cluster.facts().history).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Checks that the restored groups have every command that had returned before the backup began, or
/// before any of their commands was called. Their lists then begin a new history.
pub(super) async fn check_restored(cluster: &Cluster, backup_began: u64) {
    let appends = mem::take(&mut cluster.facts().appends);
    let mut restored = BTreeSet::new();
    for group in (0..=GROUPS).map(GroupId) {
        let list = remote(cluster, group).query(Service::LIST, 0).await.expect("there is no fault");
        for (length, number) in (1..).zip(list) {
            assert!(restored.insert(number), "the backup has {number} twice");
            let (call, began) = begin(cluster, group, Input::Append(number));
            let ended = Some(end(cluster, call, Output::Appended(length)));
            cluster.facts().appends.push(Append { number, began, ended });
        }
    }
    let (kept, lost): (Vec<_>, Vec<_>) =
        appends.iter().partition(|it| restored.contains(&it.number));
    let latest = kept.iter().map(|it| it.began).fold(backup_began, u64::max);
    let missing = lost.iter().find(|it| it.ended.is_some_and(|ended| ended <= latest));
    assert!(missing.is_none(), "the backup reaches event {latest}, but lacks {missing:?}");
}

pub(super) fn remote(cluster: &Cluster, group: GroupId) -> Remote<Service> {
    cluster.facts().caller.as_ref().expect("the cluster is founded").remote(group)
}

fn begin(cluster: &Cluster, group: GroupId, input: Input) -> (CallId, u64) {
    let facts = &mut *cluster.facts();
    facts.events += 1;
    (facts.history.call(OUTSIDE, facts.events, format!("group {group}"), input), facts.events)
}

fn end(cluster: &Cluster, call: CallId, output: Output) -> u64 {
    let facts = &mut *cluster.facts();
    facts.events += 1;
    facts.history.ok(call, facts.events, output);
    facts.events
}
