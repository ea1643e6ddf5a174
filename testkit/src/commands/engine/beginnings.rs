//! The search of beginnings and ends. A cluster is founded, restored, imported or recovered, and its
//! machines keep the settings of that beginning. Then they return with empty disks, at the worst times.
//! No operator helps: a supervisor only restarts the programs that end.

mod cluster;
mod load;

use std::io::{Cursor, Read};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use kontiki::Index;
use kontiki::machine::{Entry, StateMachine};
use kontiki::membership::Change;
use kontiki_platform::JoinSet;
use kontiki_testkit::Dice;
use kontiki_testkit::history::{self, History, ListAppend};
use kontiki_testkit::world::{Failure, Machine, Run, World};
use tokio::time::{Instant, sleep};

use super::service::HAS_TABLES;
use super::site::{pause, pick_some, root};
use cluster::Cluster;

const SECOND: Duration = Duration::from_secs(1);
/// The time in which a node that removes itself gets its answer, while others do the same.
const REMOVAL_MAX: Duration = Duration::from_secs(3);

pub(in crate::commands) fn run_seed(seed: u64) -> Result<Run<History<ListAppend>>, Failure> {
    World::try_run(seed, async |world| {
        HAS_TABLES.set(seed % 2 == 1);
        // The course follows from the seed alone, so a change of the engine keeps it.
        let dice = &mut Dice::new(seed);
        let cluster = Cluster::begin(world, dice).await;
        // The same machines lose their disks each time, so that replacements are replaced too.
        let machines = pick_some(dice, cluster.world.machines(), usize::MAX);
        let rounds = dice.pick(&[0, 1, 2]);
        for _ in 0..rounds {
            let count = 1 + dice.below(machines.len() as u64 / 2) as usize;
            lose_minority(&cluster, &machines[..count], dice).await;
        }
        match dice.below(5) {
            0 => lose_majority(&cluster, &machines[..=machines.len() / 2]).await,
            1 => lose_log(&cluster, &machines[0]).await,
            2 if machines.len() == 5 && rounds == 0 => lose_founders(&cluster).await,
            _ if cluster.has_hosts => {}
            _ => leave_at_once(&cluster, &machines[..3], dice).await,
        }
        let history = mem::take(&mut cluster.facts().history);
        history::check(&history).unwrap_or_else(|failure| panic!("{failure}"));
        history
    })
}

/// Lets a minority return first from an outage, with empty disks. It must serve nothing, and must
/// become part of the cluster again when the others are back.
async fn lose_minority(cluster: &Arc<Cluster>, victims: &[Machine], dice: &mut Dice) {
    cluster.world.note(format_args!("{victims:?} will return first, with empty disks"));
    let load = load::start(cluster, load::Refusals::Forbidden);
    cluster.drain(victims).await;
    sleep(SECOND).await;
    let answers = cut_all_power(cluster).await;
    for victim in victims {
        cluster.facts().has_backup_setting = dice.chance(700);
        cluster.lose_disk(victim);
        drop(victim.start().await);
    }
    let inside = load::start_inside(cluster, victims);
    sleep(dice.pick(&[1, 4, 10]) * SECOND).await;
    drop(inside);
    if dice.chance(300) {
        victims[0].kill();
        drop(victims[0].start().await);
        sleep(3 * SECOND).await;
    }
    assert_eq!(cluster.facts().answers, answers, "a minority with empty disks answers the caller");
    for machine in cluster.world.machines() {
        pause(dice, 700).await;
        drop(machine.start());
    }
    if dice.chance(500) {
        sleep(3 * SECOND).await;
        interrupt_start(&victims[0], dice).await;
    }
    drop(load);
    cluster.heal().await;
    load::read_all(cluster).await;
    history::check(&cluster.facts().history).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Returns the number of answers that the caller has got, with those that were in flight.
async fn cut_all_power(cluster: &Cluster) -> u64 {
    cluster.world.machines().iter().for_each(Machine::cut_power);
    sleep(SECOND / 10).await;
    cluster.facts().answers
}

/// Restarts a machine, and cuts its power within one of its first writes.
async fn interrupt_start(machine: &Machine, dice: &mut Dice) {
    machine.kill();
    machine.disk().cut_after(dice.below(40));
    drop(machine.start().await);
    machine.cut_power();
}

/// Lets a majority return alone, with empty disks. It may begin a second cluster, which the caller must
/// not take for the first.
async fn lose_majority(cluster: &Arc<Cluster>, victims: &[Machine]) {
    cluster.world.note(format_args!("{victims:?} will return alone, with empty disks"));
    let answers = cut_all_power(cluster).await;
    cluster.facts().has_backup_setting = true;
    let _load = load::start(cluster, load::Refusals::Allowed);
    for victim in victims {
        cluster.lose_disk(victim);
        drop(victim.start());
    }
    sleep(8 * SECOND).await;
    assert_eq!(cluster.facts().answers, answers, "a second cluster answers the caller");
}

/// Lets two members return with empty disks, and with settings that name only each other and a member
/// that is down. The others call them, so they must not elect a leader.
async fn lose_founders(cluster: &Cluster) {
    let victims = [1, 2].map(|id| cluster.world.machine(id));
    cluster.world.machine(3).kill();
    cluster.facts().listed = Some(3);
    victims.iter().for_each(|victim| cluster.lose_disk(victim));
    for _ in 0..40 {
        for victim in &victims {
            drop(victim.start());
            let leader = root(victim).and_then(|node| node.status().leadership.leader);
            assert_eq!(leader, None, "{victim:?} has begun a second cluster");
        }
        sleep(SECOND / 10).await;
    }
}

/// Starts a member without its log, but with the files of its state machine. It cannot run, so it must
/// not be replaced.
async fn lose_log(cluster: &Cluster, machine: &Machine) {
    let witness = cluster.world.machines().into_iter().find(|other| other.id() != machine.id());
    let witness = root(&witness.expect("there are three machines")).expect("it runs");
    let before = witness.status().members;
    machine.kill();
    let builder = cluster.configure(machine.builder(machine.id())).data_dir("/empty");
    builder.start_machine(Survivor).await.expect_err("its state is ahead of its log");
    sleep(SECOND).await;
    assert_eq!(witness.status().members, before, "a member that cannot start is replaced");
}

/// Lets several nodes remove themselves at the same time.
async fn leave_at_once(cluster: &Cluster, machines: &[Machine], dice: &mut Dice) {
    let mut calls = JoinSet::new();
    let spread_ms = dice.pick(&[1, 10, 30]);
    for machine in machines {
        let node = root(machine).expect("it runs");
        let id = node.status().id;
        let world = cluster.world.clone();
        calls.spawn(async move {
            let began = Instant::now();
            let result = node.change_membership(Change::Remove(id).into()).await;
            let took = began.elapsed();
            world.note(format_args!("node {id} removes itself: {result:?}"));
            assert!(took < REMOVAL_MAX, "the removal of {id} ends with {result:?} after {took:?}");
        });
        sleep(Duration::from_millis(dice.below(spread_ms))).await;
    }
    while calls.join_next().await.is_some() {}
}

/// A state machine whose own files have outlived its log.
struct Survivor;

impl StateMachine for Survivor {
    type Response = ();
    type Error = String;

    fn applied(&self) -> Index {
        Index(1_000_000)
    }

    fn apply(&mut self, _: &[Entry], _: &mut Vec<()>) -> Result<(), String> {
        Err("it must not start".to_owned())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        Ok(Box::new(Cursor::new([])))
    }

    fn restore(&mut self, _: Index, _: &mut dyn Read) -> Result<(), String> {
        Err("it must not start".to_owned())
    }
}
