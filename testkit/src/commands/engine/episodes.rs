//! The kinds of episodes. At most one disk is harmed in each, so a group of three must lose nothing.

use std::mem;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kontiki::membership::ChangeMembershipError::{self, HostInUse, HostSilent};
use kontiki::membership::{Change, ChangeSet, NewMember};
use kontiki::{ExecuteError, GroupId, NodeId};
use kontiki_platform::JoinSet;
use kontiki_storage::Disk;
use kontiki_testkit::Dice;
use kontiki_testkit::world::{Fault, Machine};
use tokio::time::{Instant, sleep};

use super::operator::{report, text};
use super::service::{Command, GLITCH, HAS_TABLES, on};
use super::site::{Site, pick, pick_some, root};
use super::{callers, networks, operator, runbook, traffic};

/// The time in which the others notice that a machine is gone, and elect new leaders.
const FAILOVER: Duration = Duration::from_secs(6);

/// More small calls than one connection between hosts has room for.
const CROWD: usize = 4200;

/// The number of kinds. Frequent episodes have several.
pub(super) const KINDS: u64 = 30;

pub(super) async fn play(site: &Arc<Site>, kind: u64) {
    let dice = &mut site.world.dice();
    let count = dice.pick(&[0, 1, 2, 4, Fault::ALL.len()]);
    let faults = &pick_some(dice, Fault::ALL.iter().copied(), count);
    let machine = &site.any_machine(dice);
    match kind {
        0..3 => restore(site, machine, faults, dice).await,
        3 | 20..24 if HAS_TABLES.get() => harm_tables(site, machine, faults, dice).await,
        3..6 => damage(site, machine, faults, dice).await,
        6 => lose_disk(site, machine, faults, dice).await,
        7..10 => replace(site, machine, dice).await,
        10 => upgrade(site, faults, dice).await,
        11 => glitch(site, machine, dice).await,
        12 | 13 if site.has_hosts => outage(site, machine, dice).await,
        14 if site.call_timeout.as_secs() >= 30 => slow_disks(site, machine, dice).await,
        15 if site.has_hosts => runbook::copy_group(site, dice).await,
        16..19 if site.has_hosts => traffic::drain(site, machine, dice).await,
        19 if site.has_hosts => traffic::call_over_slow_links(site, machine, dice).await,
        20 | 21 => unknown_leader(site, machine, dice).await,
        22 if site.has_hosts => strand(site, machine, dice).await,
        24 => networks::stranger(site, machine, dice).await,
        25 => networks::late_founder(site, dice).await,
        26 | 27 => networks::relocate(site, faults, dice).await,
        28 => networks::remove_directory(site, machine).await,
        29 => networks::catch_up(site, machine, dice).await,
        _ => work(site, faults, dice).await,
    }
}

/// Lets callers and operators work for some seconds.
pub(super) async fn work(site: &Arc<Site>, faults: &[Fault], dice: &mut Dice) {
    let mut tasks = JoinSet::new();
    tasks.spawn(callers::run(Arc::clone(site)));
    tasks.spawn(operator::run(Arc::clone(site)));
    site.world.faults(faults, Duration::from_millis(2000 + dice.below(6000))).await;
}

/// Puts an image of a disk back, after its machine has worked for a while.
async fn restore(site: &Arc<Site>, machine: &Machine, faults: &[Fault], dice: &mut Dice) {
    let Some(id) = root(machine).map(|it| it.status().id) else { return };
    site.world.note(format_args!("copy the disk of machine {}", machine.id()));
    let image = machine.disk().image();
    work(site, faults, dice).await;
    site.facts().casualty = Some(machine.id());
    machine.restore_disk(image);
    site.traces.expect_restore(id);
    let mut calls = JoinSet::new();
    calls.spawn(callers::run(Arc::clone(site)));
    sleep(Duration::from_secs(dice.pick(&[0, 1]))).await;
    // The machine may be back before all of its links are.
    let others = site.world.machines().into_iter().filter(|it| it.id() != machine.id());
    let others = pick_some(dice, others, usize::MAX);
    if dice.chance(700) {
        site.world.network().cut(machine.id(), others[0].id());
    }
    drop(machine.start());
    sleep(Duration::from_secs(dice.pick(&[0, 1, 1]))).await;
    drop(calls);
    if !site.has_hosts || dice.chance(500) {
        return work(site, faults, dice).await;
    }
    runbook::recover(site).await;
    for source in &others {
        traffic::move_away(site, source, None, dice).await;
    }
}

/// Flips a bit in some files of a running machine, and sometimes restarts it.
async fn damage(site: &Arc<Site>, machine: &Machine, faults: &[Fault], dice: &mut Dice) {
    site.facts().casualty = Some(machine.id());
    for group in site.groups().into_iter().filter(|_| dice.chance(700)) {
        on!(machine, |it| text(it.open(group).await.ok()?.snapshot().await));
    }
    let (extension, count) =
        dice.pick(&[("snap", 9), ("snap", 9), (if site.has_hosts { "seg" } else { "wal" }, 1)]);
    flip_bits(site, machine, extension, count, dice);
    if site.has_hosts && extension == "snap" && dice.chance(500) {
        traffic::move_away(site, machine, None, dice).await;
    } else if dice.chance(500) {
        work(site, faults, dice).await;
        runbook::recover(site).await;
    }
    // A restart finds all damage, so none is left for a later episode.
    site.facts().casualty = Some(machine.id());
    operator::restart(site, machine).await;
    work(site, faults, dice).await;
}

/// Damages the snapshot of a group's only replica, which then does not even know its members.
async fn strand(site: &Site, machine: &Machine, dice: &mut Dice) {
    let Some(host) = root(machine).map(|root| root.status().id.get()) else { return };
    let group = operator::create_on(site, machine, vec![host]).await;
    let ballast = Command::ballast(10_000);
    callers::execute(site, machine, group, ballast).await.expect("there is no fault");
    on!(machine, |server| text(server.open(group).await.ok()?.snapshot().await));
    machine.stop().await;
    site.facts().casualty = Some(machine.id());
    flip_bits(site, machine, "snap", usize::MAX, dice);
    drop(machine.start().await);
}

/// Flips one bit in each of up to `count` files that have the extension.
fn flip_bits(site: &Site, machine: &Machine, extension: &str, count: usize, dice: &mut Dice) {
    let disk = machine.disk();
    let files = disk
        .files()
        .into_iter()
        .filter(|(path, _)| path.extension().is_some_and(|it| it == extension));
    for (path, bytes) in pick_some(dice, files, count) {
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let offset = dice.below(used as u64);
        site.world.note(format_args!("damage {path:?} of machine {} at {offset}", machine.id()));
        disk.corrupt(&path, offset, |byte| byte ^ 1);
    }
}

/// Lets a machine start with a missing, an outdated or a damaged file of tables.
async fn harm_tables(site: &Arc<Site>, machine: &Machine, faults: &[Fault], dice: &mut Dice) {
    let path = Path::new("/raft/tables.db");
    let read = || machine.disk().files().into_iter().find(|(it, _)| it == path).map(|it| it.1);
    let old = read();
    work(site, faults, dice).await;
    site.facts().casualty = Some(machine.id());
    machine.kill();
    site.world.note(format_args!("harm the tables of machine {}", machine.id()));
    match (dice.below(3), old, read()) {
        (0, Some(old), _) => machine.disk().put_file(path, &old),
        (1, _, Some(new)) => {
            for _ in 0..5 {
                machine.disk().corrupt(path, dice.below(new.len() as u64), |byte| byte ^ 1);
            }
        }
        _ => drop(machine.disk().remove(path)),
    }
    drop(machine.start());
    work(site, faults, dice).await;
}

async fn lose_disk(site: &Arc<Site>, machine: &Machine, faults: &[Fault], dice: &mut Dice) {
    site.facts().casualty = Some(machine.id());
    machine.lose_disk();
    drop(machine.start());
    work(site, faults, dice).await;
}

/// Removes a healthy machine from the root, or replaces it by one that starts later.
async fn replace(site: &Arc<Site>, old: &Machine, dice: &mut Dice) {
    let Some(old_id) = root(old).map(|it| it.status().id) else { return };
    site.facts().leaving = Some(old.id());
    let new = site.world.machine(site.facts().releases.len() as u64 + 1);
    let new_id = NodeId::new(new.id()).expect("not zero");
    let both = [
        Change::Remove(old_id),
        Change::AddVoter(NewMember { id: new_id, address: new.address() }),
    ];
    let may_shrink = site.world.machines().len() > 3;
    let changes = |shrinks: bool| &both[..if shrinks { 1 } else { 2 }];
    let caller = site.any_machine(dice);
    let shrinks = may_shrink && dice.chance(600);
    let mut is_silent = caller.id() != old.id() && dice.chance(if shrinks { 900 } else { 300 });
    match dice.below(3) {
        _ if is_silent => {
            site.world.network().isolate(old.id());
            sleep(FAILOVER).await;
        }
        0 => operator::restart(site, &caller).await,
        1 => site.world.network().cut(caller.id(), old.id()),
        _ => {}
    }
    let mut changed = request(site, &caller, changes(shrinks)).await;
    if let Some(Err(HostInUse { .. } | HostSilent { .. })) = changed {
        is_silent = false;
        site.world.heal().await;
        runbook::evacuate(site, |host| host == old_id.get()).await;
        changed = request(site, &caller, changes(may_shrink && dice.chance(200))).await;
    }
    for group in site.groups().into_iter().skip(1).filter(|_| changed == Some(Ok(()))) {
        let stays = site.replicas_of(group).await.iter().any(|(it, _)| it.id() != old.id());
        assert!(stays, "{old:?} leaves with the only replica of group {group}");
    }
    let is_leaving = !is_silent && changed == Some(Ok(()));
    // The new machine may be late, while the service keeps growing.
    if is_leaving && site.has_hosts && dice.chance(800) {
        sleep(site.call_timeout).await;
        for _ in 0..3 {
            operator::create(site, &caller, dice).await;
        }
    }
    work(site, &[], dice).await;
    let taken = site.replicas().await.into_iter().find(|(it, _)| is_leaving && it.id() == old.id());
    assert!(taken.is_none(), "a host that is leaving has a replica: {taken:?}");
    site.world.heal().await;
    if runbook::committed_hosts(site).await.member(new_id).is_some() {
        site.install(new.id(), 2);
    }
}

/// Lets a new machine join and lead while a member is down. That member must then follow a leader of
/// which it has never heard.
async fn unknown_leader(site: &Arc<Site>, absent: &Machine, dice: &mut Dice) {
    let others = site.world.machines().into_iter().filter(|other| other.id() != absent.id());
    let caller = pick(dice, others).expect("three members");
    absent.kill();
    sleep(FAILOVER).await;
    let new = site.world.machine(site.facts().releases.len() as u64 + 1);
    let id = NodeId::new(new.id()).expect("not zero");
    let addition = Change::AddVoter(NewMember { id, address: new.address() });
    assert_eq!(request(site, &caller, &[addition]).await, Some(Ok(())), "a majority runs");
    site.install(new.id(), 2);
    new.start().await.expect("a majority runs");
    runbook::retry(async || {
        let handed_over = on!(caller, |server| server.root.transfer_leadership(Some(id)).await);
        handed_over.expect("it runs").map_err(|error| format!("{new:?} cannot lead: {error}"))
    })
    .await;
    absent.start().await.expect("there is no fault");
    let called = callers::execute(site, absent, GroupId::ROOT, Command::Read(0)).await;
    assert!(called.is_ok(), "under a leader that it did not know, {absent:?} answers {called:?}");
}

async fn request(
    site: &Site,
    caller: &Machine,
    changes: &[Change],
) -> Option<Result<(), ChangeMembershipError>> {
    let set = ChangeSet { changes: changes.to_vec(), ..ChangeSet::default() };
    let changed = on!(caller, |it| it.root.change_membership(set).await.map(drop));
    report(site, caller, format!("requests {changes:?}"), changed.clone().and_then(text));
    changed
}

/// Upgrades one machine after the other.
async fn upgrade(site: &Arc<Site>, faults: &[Fault], dice: &mut Dice) {
    let upgrading = Arc::clone(site);
    let rollout = site.world.spawn(async move {
        for machine in upgrading.world.machines() {
            operator::upgrade(&upgrading, &machine).await;
            sleep(Duration::from_millis(500)).await;
        }
    });
    site.facts().operations.push(rollout);
    work(site, faults, dice).await;
}

/// Lets one replica diverge. A second one would have to wait ten minutes for its repair.
async fn glitch(site: &Arc<Site>, machine: &Machine, dice: &mut Dice) {
    let group = site.any_group(dice);
    let has_peers = site.facts().groups[&group].founders.len() > 1;
    if has_peers && !mem::replace(&mut site.facts().has_glitched, true) {
        site.world.note(format_args!("a replica of group {group} diverges"));
        GLITCH.set(true);
        callers::execute(site, machine, group, Command::Glitch).await.expect("there is no fault");
        sleep(Duration::from_secs(5)).await;
    }
}

/// Stops two machines while a crowd calls one group. Groups with a majority must stay quick, and an
/// operation that needs the root must change nothing without it.
async fn outage(site: &Arc<Site>, caller: &Machine, dice: &mut Dice) {
    let others = site.world.machines().into_iter().filter(|it| it.id() != caller.id());
    pick_some(dice, others, 2).iter().for_each(Machine::cut_power);
    sleep(FAILOVER).await;
    let mut healthy = Vec::new();
    let mut unavailable = Vec::new();
    for group in site.groups().into_iter().skip(1) {
        let is_led = |(_, it): &(_, kontiki::host::GroupStatus)| {
            it.status.as_ref().is_some_and(|it| it.leadership.is_leader())
        };
        match site.replicas_of(group).await.iter().any(is_led) {
            true => healthy.push(group),
            false => unavailable.push(group),
        }
    }
    let mut crowd = None;
    if let Some(group) = pick(dice, unavailable).filter(|_| !healthy.is_empty()) {
        crowd = on!(caller, |it| {
            let mut calls = JoinSet::new();
            for remote in (0..CROWD).map(|_| it.remote(group)) {
                calls.spawn(async move { remote.execute(Command::Read(0)).await });
            }
            calls
        });
        sleep(Duration::from_millis(100)).await;
    }
    for group in healthy {
        let began = Instant::now();
        let result = call_remotely(caller, group).await;
        let took = began.elapsed();
        assert!(
            result.is_ok() && took.as_millis() < 500,
            "the healthy group {group} answers {result:?} after {took:?}"
        );
    }
    drop(crowd);
    if let Some((machine, replica)) = pick(dice, site.replicas().await) {
        let is_removed = operator::remove(site, &machine, replica.id).await == Some(Ok(()));
        let is_left =
            site.replicas_of(replica.id).await.iter().any(|(it, _)| it.id() == machine.id());
        assert_ne!(is_removed, is_left, "the result of a removal contradicts its effect");
    }
}

/// Makes all disks slow. A call must succeed if its timeout allows that.
async fn slow_disks(site: &Arc<Site>, caller: &Machine, dice: &mut Dice) {
    let Some(group) = pick(dice, site.groups().into_iter().skip(1)) else { return };
    site.world.machines().iter().for_each(|it| it.delay_disk(Duration::from_millis(2200)));
    let result = call_remotely(caller, group).await;
    assert!(result.is_ok(), "the slow group {group} answers {result:?}");
}

async fn call_remotely(caller: &Machine, group: GroupId) -> Result<Vec<u64>, ExecuteError> {
    on!(caller, |it| it.remote(group).execute(Command::Read(0)).await).expect("the caller runs")
}
