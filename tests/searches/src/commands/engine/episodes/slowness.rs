//! Calls on a sound group, which neither a slow member nor the slow work of other groups may delay.

use std::time::Duration;

use kontiki::host::Remote;
use kontiki::{Consistency, GroupId, Node};
use kontiki_platform::JoinSet;
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::Episode;
use crate::commands::engine::cluster::{host_of, retry, until, within};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::attempt;
use crate::commands::engine::service::worker::{KIND, SCANS, Worker};

/// The time of a long read or command. It is below the timeout of a call.
const LONG: Duration = Duration::from_secs(4);

/// A new group of workers on three machines, of which the first leads.
pub(super) struct Team {
    pub(super) group: GroupId,
    pub(super) nodes: Vec<Node<Worker>>,
    pub(super) remote: Remote<Worker>,
}

/// Gives one member half a minute of entries to apply. It must not get the leadership, and if it has
/// that already, it must delay only the first calls.
pub(super) async fn slow_member(episode: &Episode) {
    let machines = machines(episode);
    let team = Team::create(episode).await;
    let slow = episode.pick([0, 1]);
    machines[slow].slow_down(1000);
    let commands = [Duration::from_micros(100); 300];
    let results = team.nodes[2].execute_many(commands).await;
    assert!(results.iter().all(Result::is_ok), "beside a slow member, commands get {results:?}");
    sleep(SECOND / 2).await;
    if slow != 0 {
        let (group, host) = (team.group, host_of(machines[slow]));
        match episode.below(4) {
            0 => drop(team.nodes[0].transfer_leadership(None).await),
            1 => machines[0].stop().await,
            2 => machines[0].kill(),
            _ => {
                drop(attempt!(machines[0], |server| server.host().prefer_leader(group, host).await))
            }
        }
        sleep(3 * SECOND).await;
        let status = team.nodes[slow].status();
        assert!(
            !status.leadership.is_leader(),
            "a member leads although it has {} entries to apply",
            status.committed.0 - status.applied.0
        );
    }
    let asks = episode.chance(300);
    let call = async || match asks {
        true => drop(team.remote.query(Worker::COUNT, ()).await.expect("a majority is quick")),
        false => team.remote.execute(Duration::ZERO).await.expect("a majority is quick"),
    };
    within(5 * SECOND, "the first call beside a slow member", call()).await;
    for _ in 0..episode.pick([3, 12]) {
        within(SECOND, "a later call beside a slow member", call()).await;
        sleep(SECOND).await;
    }
    machines[slow].kill();
}

/// Lets a group depend on a host whose disk is slow, while most hosts work. The group must keep its leader.
pub(super) async fn slow_majority(episode: &Episode) {
    let machines = machines(episode);
    let team = Team::create(episode).await;
    let term = team.nodes[0].fencing_token();
    machines[2].kill();
    machines[1].delay_disk(Duration::MAX);
    let ending = async {
        sleep(5 * SECOND).await;
        machines[1].delay_disk(Duration::ZERO);
    };
    let (outcome, ()) = tokio::join!(biased; team.nodes[0].execute(Duration::ZERO), ending);
    assert_eq!((outcome, team.nodes[0].fencing_token()), (Ok(()), term), "after a slow write");
}

/// Lets more groups of one host work for long than it has threads. Each query must run once, and a
/// further group must keep its leader, and answer.
pub(super) async fn slow_neighbours(episode: &Episode) {
    let machines = machines(episode);
    machines[0].set_worker_threads(episode.pick([2, 8]));
    let bystander = Team::create(episode).await;
    let mut teams = Vec::new();
    for _ in 0..3 {
        teams.push(Team::create(episode).await);
    }
    let term = bystander.nodes[1].status().leadership.term;
    let mut work = JoinSet::new();
    let mut scans = 0;
    SCANS.set(0);
    let are_commands = episode.chance(300);
    for (number, team) in teams.iter().enumerate() {
        let (node, remote) = (team.nodes[0].clone(), team.remote.clone());
        let consistency = episode.pick([Consistency::Linearizable, Consistency::Lease]);
        if are_commands {
            work.spawn(async move { node.execute(LONG).await.expect("it takes less than a call") });
            continue;
        }
        if number == 0 && episode.chance(500) {
            // The application takes one of its own threads for this read.
            machines[0].spawn(async move { node.read(|worker| worker.scan(LONG)).await });
        } else {
            work.spawn(async move {
                let answer = remote.query_with(consistency, Worker::SCAN, LONG).await;
                answer.expect("a long query is answered");
            });
        }
        scans += 1;
    }
    sleep(SECOND / 10).await;
    for team in &teams {
        let node = team.nodes[1].clone();
        work.spawn(async move { drop(node.execute(Duration::ZERO).await) });
    }
    for _ in 0..5 {
        sleep(LONG / 5).await;
        let call = bystander.nodes[0].execute(Duration::ZERO);
        within(SECOND, "a call beside slow groups", call).await.expect("its group is sound");
        let query = bystander.remote.query(Worker::COUNT, ());
        within(SECOND, "a query beside slow groups", query).await.expect("its group is sound");
    }
    while work.join_next().await.is_some() {}
    assert_eq!(SCANS.get(), scans, "long reads are repeated");
    let later = bystander.nodes[1].status().leadership.term;
    assert_eq!(later, term, "slow groups cause an election in another one");
}

impl Team {
    /// Creates a group that is deleted after the episode.
    pub(super) async fn create(episode: &Episode) -> Self {
        let group = episode.next_group();
        episode.doom(group);
        let machines = machines(episode);
        let hosts = machines.map(host_of);
        let created =
            attempt!(machines[0], |server| server.host().create(group, hosts, KIND).await);
        created.expect("there is no fault");
        let mut nodes = Vec::new();
        for machine in machines {
            let open =
                async || attempt!(machine, |server| server.host().open::<Worker>(group).await);
            let node = retry(open).await;
            node.execute(Duration::ZERO).await.expect("there is no fault");
            nodes.push(node);
        }
        let preferred =
            attempt!(machines[0], |server| server.host().prefer_leader(group, hosts[0]).await);
        preferred.expect("there is no fault");
        let first = &nodes[0];
        until(async || first.transfer_leadership(Some(first.status().id)).await.is_ok()).await;
        until(async || first.fencing_token().is_some()).await;
        let remote = episode.outside(group);
        remote.execute(Duration::ZERO).await.expect("there is no fault");
        Self { group, nodes, remote }
    }

    /// Returns the number of commands that the group has executed.
    pub(super) async fn executed(&self) -> usize {
        self.remote.query(Worker::COUNT, ()).await.expect("there is no fault") as usize
    }
}

fn machines(episode: &Episode) -> [&Machine; 3] {
    [&episode.machine, &episode.others[0], &episode.others[1]]
}
