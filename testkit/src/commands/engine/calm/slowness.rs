//! Calls on a sound group, which neither a slow member nor the slow work of other groups may delay.

use std::time::Duration;

use kontiki::host::Remote;
use kontiki::{Caller, Consistency, GroupId, Node};
use kontiki_platform::JoinSet;
use kontiki_testkit::Dice;
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::worker::{KIND, SCANS, Worker};
use super::{TIMEOUT, until, within};
use crate::commands::engine::operator;
use crate::commands::engine::service::on;
use crate::commands::engine::site::{Site, pick_some, root};

/// The machine of the caller that is no member.
const OUTSIDE: u64 = 101;
/// The time of a long read or command. It is below the timeout of a call.
const LONG: Duration = Duration::from_secs(4);

/// A new group of workers on three machines, of which the first leads.
struct Team {
    group: GroupId,
    nodes: Vec<Node<Worker>>,
    remote: Remote<Worker>,
}

/// Gives one member half a minute of entries to apply. It must not get the leadership, and if it has
/// that already, it must delay only the first calls.
pub(super) async fn slow_member(site: &Site, dice: &mut Dice) {
    let machines = pick_some(dice, site.world.machines(), 3);
    let team = Team::create(site, &machines, &connect(site).await).await;
    let slow = dice.pick(&[0, 1]);
    machines[slow].slow_down(1000);
    let commands = [Duration::from_micros(100); 300];
    let results = team.nodes[2].execute_many(commands).await;
    assert!(results.iter().all(Result::is_ok), "beside a slow member, commands get {results:?}");
    sleep(TIMEOUT / 2).await;
    if slow != 0 {
        let (group, host) = (team.group, host_of(&machines[slow]));
        match dice.below(4) {
            0 => drop(team.nodes[0].transfer_leadership(None).await),
            1 => machines[0].stop().await,
            2 => machines[0].kill(),
            _ => drop(on!(machines[0], |server| server.host().prefer_leader(group, host).await)),
        }
        sleep(3 * TIMEOUT).await;
        let status = team.nodes[slow].status();
        assert!(
            !status.leadership.is_leader(),
            "a member leads although it has {} entries to apply",
            status.committed.0 - status.applied.0
        );
    }
    let asks = dice.chance(300);
    let call = async || match asks {
        true => drop(team.remote.query(Worker::COUNT, ()).await.expect("a majority is quick")),
        false => team.remote.execute(Duration::ZERO).await.expect("a majority is quick"),
    };
    within(5, "the first call beside a slow member", call()).await;
    for _ in 0..dice.pick(&[3, 12]) {
        within(1, "a later call beside a slow member", call()).await;
        sleep(TIMEOUT).await;
    }
    machines[slow].kill();
    site.doom(team.group);
}

/// Lets more groups of one host work for long than it has threads. Each query must run once, and a
/// further group must keep its leader, and answer.
pub(super) async fn slow_neighbours(site: &Site, dice: &mut Dice) {
    let machines = pick_some(dice, site.world.machines(), 3);
    machines[0].set_worker_threads(dice.pick(&[2, 8]));
    let caller = connect(site).await;
    let bystander = Team::create(site, &machines, &caller).await;
    let mut teams = Vec::new();
    for _ in 0..3 {
        teams.push(Team::create(site, &machines, &caller).await);
    }
    let term = bystander.nodes[1].status().leadership.term;
    let mut work = JoinSet::new();
    let mut scans = 0;
    SCANS.set(0);
    let are_commands = dice.chance(300);
    for (number, team) in teams.iter().enumerate() {
        let (node, remote) = (team.nodes[0].clone(), team.remote.clone());
        let consistency = dice.pick(&[Consistency::Linearizable, Consistency::Lease]);
        if are_commands {
            work.spawn(async move { node.execute(LONG).await.expect("it takes less than a call") });
            continue;
        }
        if number == 0 && dice.chance(500) {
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
    sleep(TIMEOUT / 10).await;
    for team in &teams {
        let node = team.nodes[1].clone();
        work.spawn(async move { drop(node.execute(Duration::ZERO).await) });
    }
    for _ in 0..5 {
        sleep(LONG / 5).await;
        let call = bystander.nodes[0].execute(Duration::ZERO);
        within(1, "a call beside slow groups", call).await.expect("its group is sound");
        let query = bystander.remote.query(Worker::COUNT, ());
        within(1, "a query beside slow groups", query).await.expect("its group is sound");
    }
    while work.join_next().await.is_some() {}
    assert_eq!(SCANS.get(), scans, "long reads are repeated");
    let later = bystander.nodes[1].status().leadership.term;
    assert_eq!(later, term, "slow groups cause an election in another one");
    teams.iter().chain([&bystander]).for_each(|team| site.doom(team.group));
}

impl Team {
    async fn create(site: &Site, machines: &[Machine], caller: &Caller) -> Self {
        let group = operator::next_group(site);
        let hosts: Vec<u64> = machines.iter().map(host_of).collect();
        let created = on!(machines[0], |server| server.host().create(group, hosts, KIND).await);
        created.expect("it runs").expect("there is no fault");
        let mut nodes = Vec::new();
        for machine in machines {
            let opened = on!(machine, |server| loop {
                match server.host().open::<Worker>(group).await {
                    Ok(node) => break node,
                    Err(_) => sleep(super::POLL).await,
                }
            });
            nodes.push(opened.expect("it runs"));
        }
        for node in &nodes {
            node.execute(Duration::ZERO).await.expect("there is no fault");
        }
        let host = host_of(&machines[0]);
        let preferred = on!(machines[0], |server| server.host().prefer_leader(group, host).await);
        preferred.expect("it runs").expect("there is no fault");
        let first = &nodes[0];
        while first.transfer_leadership(Some(first.status().id)).await.is_err() {
            sleep(super::POLL).await;
        }
        until(|| first.fencing_token().is_some()).await;
        let remote = caller.remote(group);
        remote.execute(Duration::ZERO).await.expect("there is no fault");
        Self { group, nodes, remote }
    }
}

async fn connect(site: &Site) -> Caller {
    let addresses: Vec<_> =
        site.world.machines().iter().map(|machine| site.address_of(machine)).collect();
    let outside = site.world.machine(OUTSIDE);
    outside.kill(); // Ends the connections of an earlier caller.
    outside.spawn(Caller::connect(addresses)).await.expect("it runs").expect("there is no fault")
}

fn host_of(machine: &Machine) -> u64 {
    root(machine).expect("it runs").status().id.get()
}
