//! The order of lists and streams, the keys of commands, and overload.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::{ExecuteError, GroupId, NotExecuted};
use kontiki_platform::JoinSet;
use tokio::time::{sleep, timeout};

use super::Episode;
use crate::commands::engine::calls::{Method, Via};
use crate::commands::engine::cluster::{Cluster, PATIENCE, retry, within};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{Command, KEY_RETENTION, Outcome, Response};

/// Sends lists and streams under faults and changes of the leader. Compares their outcomes with the steps
/// that were executed in the end.
pub(super) async fn keep_order(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let mut sending = JoinSet::new();
    for sequence in 0..8 {
        let cluster = episode.cluster.clone();
        sending.spawn(async move {
            cluster.pause(4000).await;
            let pause_ms = cluster.pick([0, 2, 30, 250]);
            let pause = Duration::from_millis(pause_ms);
            let method = cluster.pick([Method::List, Method::Stream(pause), Method::Stream(pause)]);
            let (count, bytes) = cluster.pick([(20, 60_000), (300, 0), (300, 2000), (1200, 0)]);
            let count = u64::min(count, 8000 / pause_ms.max(1));
            let steps = (0..count).map(|position| step(sequence, position, bytes)).collect();
            let outcomes =
                cluster.execute_all(cluster.any_way(), group, method.clone(), steps).await;
            (sequence, method, outcomes)
        });
    }
    let transferring = async {
        for _ in 0..8 {
            episode.pause(1000).await;
            let leading = async {
                episode.members(group).await.first()?.node.transfer_leadership(None).await.ok()
            };
            drop(timeout(SECOND, leading).await);
        }
    };
    let _supervisor = if episode.chance(400) {
        interrupt(episode).await;
        None
    } else {
        Some(tokio::join!(biased; transferring, episode.suffer()).1)
    };
    check_all(episode, group, sending).await;
}

/// Interrupts slow streams. No command after one that has failed may be executed.
pub(super) async fn interrupt_streams(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let mut sending = JoinSet::new();
    for sequence in 0..12 {
        let cluster = episode.cluster.clone();
        sending.spawn(async move {
            cluster.pause(500).await;
            let method = Method::Stream(SECOND / cluster.pick([2, 4, 10]));
            let steps = (0..60).map(|position| step(sequence, position, 0)).collect();
            let outcomes =
                cluster.execute_all(cluster.any_way(), group, method.clone(), steps).await;
            (sequence, method, outcomes)
        });
    }
    interrupt(episode).await;
    check_all(episode, group, sending).await;
}

async fn check_all(
    episode: &Episode,
    group: GroupId,
    mut sending: JoinSet<(u64, Method, Vec<Outcome>)>,
) {
    while let Some(sent) = sending.join_next().await {
        let (sequence, method, outcomes) = sent.expect("a panic ends the run");
        check_order(&method, &outcomes, &executed(episode, group, sequence).await);
    }
    call(episode, group, Method::List, Command::ClearSteps).await;
}

/// Stops the group for about a call timeout, so that early commands fail while later ones still have time.
async fn interrupt(episode: &Episode) {
    let network = episode.world.network();
    episode.pause(4000).await;
    episode.world.machines().iter().for_each(|machine| network.isolate(machine.id()));
    sleep(episode.plan.call_time().saturating_sub(2 * episode.plan.election_timeout)).await;
    episode.pause(2000).await;
    network.heal();
}

fn check_order(method: &Method, outcomes: &[Outcome], executed: &[u64]) {
    assert!(executed.is_sorted_by(|a, b| a < b), "a step overtakes another: {executed:?}");
    let has_gap = executed.last().is_some_and(|last| *last >= executed.len() as u64);
    assert!(!has_gap || matches!(method, Method::List), "a stream skips a step: {executed:?}");
    for (position, outcome) in (0..).zip(outcomes) {
        let is_executed = executed.binary_search(&position).is_ok();
        let is_true = *outcome == Err(ExecuteError::Unknown) || outcome.is_ok() == is_executed;
        assert!(
            is_true,
            "step {position} ends as {outcome:?}, but the executed ones are {executed:?}"
        );
    }
}

/// Lets several processes repeat the same commands under faults. Then fills the table of keys, and waits
/// until it has room again. The responses of releases with different encodings differ in size.
pub(super) async fn repeat_keys(episode: &Episode) {
    episode.upgrade(&episode.machine).await;
    let group = episode.pick(episode.groups());
    let sequence = episode.below(u64::MAX);
    let key = move |position| Method::Key(format!("{sequence} {position}"));
    let mut clients = JoinSet::new();
    for position in (0..20).chain(0..20) {
        let cluster = episode.cluster.clone();
        clients.spawn(async move {
            cluster.pause(5000).await;
            (position, call(&cluster, group, key(position), step(sequence, position, 0)).await)
        });
    }
    let _supervisor = episode.suffer().await;
    let mut responses = BTreeMap::new();
    while let Some(answered) = clients.join_next().await {
        let (position, response) = answered.expect("a panic ends the run");
        let first = responses.entry(position).or_insert(response.clone());
        assert_eq!(*first, response, "a repetition gets another response");
    }
    let mut steps = executed(episode, group, sequence).await;
    steps.sort_unstable();
    assert_eq!(steps, Vec::from_iter(0..20), "a command with a key is not executed once");

    let verdict = async |position, command| {
        retry(async || {
            match attempt(episode, group, key(position), Command::clone(&command)).await {
                Err(ExecuteError::NotExecuted(
                    reason @ (NotExecuted::KeyReused | NotExecuted::KeysFull),
                )) => Ok(Some(reason)),
                outcome => outcome.map(|_| None).map_err(|error| error.to_string()),
            }
        })
        .await
    };
    assert_eq!(verdict(0, step(sequence, 1, 0)).await, Some(NotExecuted::KeyReused));
    // These commands change the state, so a replica that refuses one of them by itself diverges.
    let filler = |position| step(sequence, position, 0);
    let mut refused = 20;
    while verdict(refused, filler(refused)).await != Some(NotExecuted::KeysFull) {
        refused += 1;
        assert!(refused < 200, "the keys have no limit");
    }
    let again = call(episode, group, key(0), step(sequence, 0, 0)).await;
    assert_eq!(again, responses[&0], "a full table forgets a key");
    let age = call(episode, group, Method::List, Command::Echo(0)).await.time - again.time;
    let rest = (KEY_RETENTION * 9 / 10).saturating_sub(age);
    sleep(rest).await;
    let late = call(episode, group, key(0), step(sequence, 0, 0)).await;
    assert_eq!(late, again, "a key is forgotten before its time");
    sleep(KEY_RETENTION * 11 / 10 - rest).await;
    assert_eq!(verdict(refused, filler(refused)).await, None, "the keys do not expire");
    call(episode, group, Method::List, Command::ClearSteps).await;
}

/// Uses a key on a host that is isolated as soon as it has started. It may not know the format of the root, but
/// must not take it for an old one.
pub(super) async fn key_after_start(episode: &Episode) {
    let machine = match episode.below(3) {
        0 => episode.machine.clone(),
        _ => episode.add_machine().await,
    };
    if machine.id() == episode.machine.id() {
        machine.cut_power();
    }
    drop(machine.start().await);
    episode.world.network().isolate(machine.id());
    for group in episode.groups() {
        let via = episode.pick([Via::Replica(machine.clone()), Via::Remote(machine.clone())]);
        let method = Method::Key("after a start".into());
        episode.execute_all(via, group, method, vec![Command::Echo(0)]).await;
    }
}

/// Offers more commands than `apply` can execute in seconds. Their callers wait, so all must succeed.
pub(super) async fn overload(episode: &Episode) {
    let via = episode.any_way();
    let group = episode.pick(episode.groups());
    if let Via::Replica(machine) = &via {
        let members = episode.members(group).await;
        let is_member = members.iter().any(|member| member.machine.id() == machine.id());
        episode.facts().has_one_proposer = is_member;
    }
    // Only quick commands let a window reach its largest size.
    let time = episode.pick([SECOND / 2000, SECOND / 10_000]);
    // Each may have a session of its own, and all must fit into a shrunk table.
    for _ in 0..6 {
        let cluster = episode.cluster.clone();
        let via = via.clone();
        episode.begin(async move {
            let commands = vec![Command::compute(time); 1000];
            let outcomes = cluster.execute_all(via, group, Method::List, commands).await;
            let failure = outcomes.into_iter().find_map(Result::err);
            assert_eq!(failure, None, "a command fails although its timeout suffices");
        });
    }
}

/// Offers six times the load that `apply` can take, with callers that give up or wait. The group must serve
/// soon after its end.
pub(super) async fn abandon(episode: &Episode) {
    const COMMAND_TIME: Duration = Duration::from_millis(2);
    if episode.facts().deployment.releases.values().any(|release| *release == 2) {
        return; // That release is quick, and the simulated clock stands still within the engine's turn.
    }
    episode.facts().command_time = Some(COMMAND_TIME);
    let group = episode.pick(episode.groups());
    let leader = episode.members(group).await.remove(0).machine;
    let via = episode.pick([Via::Outside, Via::Replica(leader)]);
    let patience = episode.pick([SECOND / 5, Duration::MAX]);
    let mut callers = JoinSet::new();
    for _ in 0..40 {
        let cluster = episode.cluster.clone();
        let via = via.clone();
        let commands = vec![Command::compute(COMMAND_TIME); 300];
        callers.spawn(async move {
            timeout(patience, cluster.execute_all(via, group, Method::List, commands)).await
        });
        sleep(SECOND / 10).await;
    }
    let members = episode.members(group).await;
    let status = members[0].node.status();
    let backlog = COMMAND_TIME * (status.committed.0 - status.applied.0) as u32;
    let backlog_max = episode.plan.call_time() / 12 * members.len() as u32;
    if backlog > backlog_max {
        // The count includes repetitions, which cost nothing, and the finished part of a batch.
        sleep(backlog_max).await;
        let is_done = members[0].node.status().applied >= status.committed;
        assert!(is_done, "the state machine has work for up to {backlog:?}");
    }
    let serving = async {
        for machine in episode.world.machines() {
            retry(async || episode.read((&machine).into(), group, 0).await).await;
        }
    };
    within(episode.plan.call_time(), "the end of an overload", serving).await;
    while callers.join_next().await.is_some() {}
}

fn step(sequence: u64, position: u64, bytes: usize) -> Command {
    Command::Step { sequence, position, padding: "x".repeat(bytes) }
}

async fn executed(cluster: &Cluster, group: GroupId, sequence: u64) -> Vec<u64> {
    call(cluster, group, Method::List, Command::Steps(sequence)).await.numbers
}

/// Repeats a command in any way, until it has a response.
async fn call(cluster: &Cluster, group: GroupId, method: Method, command: Command) -> Response {
    let repeating = async {
        loop {
            match attempt(cluster, group, method.clone(), command.clone()).await {
                Ok(response) => return response,
                Err(_) => sleep(SECOND / 2).await,
            }
        }
    };
    within(PATIENCE, "a call after all faults", repeating).await
}

async fn attempt(cluster: &Cluster, group: GroupId, method: Method, command: Command) -> Outcome {
    cluster.execute_all(cluster.any_way(), group, method, vec![command]).await.remove(0)
}
