//! The episodes of real networks: strangers, new addresses, late names and slow links.

use std::sync::Arc;
use std::time::Duration;

use kontiki::membership::Change;
use kontiki::{GroupId, NodeId, StartErrorKind};
use kontiki_storage::Disk;
use kontiki_testkit::Dice;
use kontiki_testkit::world::{Fault, Machine};
use tokio::time::{sleep, timeout};

use super::episodes::work;
use super::service::{Command, Lists};
use super::site::{Site, pause, pick, pick_some, root};
use super::traffic::MEGABIT;
use super::{callers, runbook};

const SECOND: Duration = Duration::from_secs(1);
/// A machine that never becomes a member.
const OUTSIDER: u64 = 100;

/// Returns the id and the address of each member.
fn members(site: &Site) -> Vec<(u64, String)> {
    let member = |it: &Machine| Some((root(it)?.status().id.get(), site.address_of(it)));
    site.world.machines().iter().filter_map(member).collect()
}

/// Lets the node of another group take the address of a member. The others must report it, and serve.
pub(super) async fn stranger(site: &Site, machine: &Machine, dice: &mut Dice) {
    let Some(id) = root(machine).map(|it| it.status().id.get()) else { return };
    let ours = members(site);
    machine.kill();
    let other =
        pick(dice, ours.iter().map(|it| it.0).filter(|it| *it != id)).expect("three members");
    let node = |id| machine.builder(id).data_dir(format!("/stranger/{id}"));
    let theirs =
        [(id, 1), (other, 2)].map(|(id, port)| (id, format!("machine{}:{port}", machine.id())));
    let start = async |builder: kontiki::Builder| {
        builder.start(Lists::<1>::default()).await.expect("it starts")
    };
    let first = start(node(id).members(theirs.clone())).await;
    let second = start(node(other).members(theirs)).await;
    first.execute(Command::Append(0, 0)).await.expect("its group serves");
    if dice.chance(500) {
        drop(
            first
                .change_membership(Change::Remove(NodeId::new(other).expect("an id")).into())
                .await,
        );
    }
    sleep(SECOND).await;
    tokio::join!(first.shutdown(), second.shutdown());

    site.world.note(format_args!("a stranger has the address of machine {}", machine.id()));
    let _stranger = start(node(id).members(ours)).await;
    sleep(3 * SECOND).await;
    for member in site.world.machines().iter().filter(|it| it.id() != machine.id()) {
        let called = callers::execute(site, member, GroupId::ROOT, Command::Read(0)).await;
        let conflicts = root(member).map(|it| it.status().conflicts.len());
        assert!(
            called.is_ok() && conflicts > Some(0),
            "beside a stranger, {member:?} answers {called:?}, with {conflicts:?} conflicts"
        );
    }
    machine.kill();
    remove_files(machine, "/stranger");
}

/// Starts a founder with an empty directory, perhaps far away. It must not found a second group.
pub(super) async fn late_founder(site: &Site, dice: &mut Dice) {
    let outsider = site.world.machine(OUTSIDER);
    let delay = Duration::from_millis(dice.below(900));
    site.world
        .machines()
        .iter()
        .for_each(|it| site.world.network().delay(OUTSIDER, it.id(), delay));
    let mut list = pick_some(dice, members(site), usize::MAX);
    let (id, expected) = match dice.chance(500) {
        true => (OUTSIDER, StartErrorKind::NotMember),
        false => (list.remove(0).0, StartErrorKind::DiskLost),
    };
    list.push((id, outsider.address()));
    let opened = outsider.builder(id).members(list).open().await;
    assert_eq!(opened.err().map(|it| it.kind()), Some(expected), "a founder meets the group");
}

/// Restarts some or all machines under new names, which are missing or wrong at first.
pub(super) async fn relocate(site: &Arc<Site>, faults: &[Fault], dice: &mut Dice) {
    let count = dice.pick(&[1, 2, usize::MAX]);
    let moving = pick_some(dice, site.world.machines(), count);
    let port = 10_000 + dice.below(50_000);
    let name = |machine: &Machine| format!("pod{}-{port}", machine.id());
    for machine in &moving {
        machine.kill();
        site.facts().addresses.insert(machine.id(), format!("{}:{port}", name(machine)));
        if dice.chance(500) {
            site.world.network().set_name(&name(machine), site.any_machine(dice).id());
        }
    }
    let starts: Vec<_> = moving.iter().map(Machine::start).collect();
    for machine in &moving {
        pause(dice, 1000).await;
        site.world.network().set_name(&name(machine), machine.id());
    }
    for start in starts {
        start.await.expect("a late name fails no start");
    }
    work(site, faults, dice).await;
    runbook::recover(site).await;
    runbook::retry(async || {
        let stored = runbook::committed_hosts(site).await;
        let given = members(site);
        match stored.members().iter().all(|it| given.contains(&(it.id.get(), it.address.clone()))) {
            true => Ok(()),
            false => Err(format!("the members are at {given:?}, but the group has {stored:?}")),
        }
    })
    .await;
}

/// Removes the files of a running machine, which must stop.
pub(super) async fn remove_directory(site: &Site, machine: &Machine) {
    site.facts().casualty = Some(machine.id());
    remove_files(machine, "/raft");
    sleep(3 * SECOND).await;
    assert!(machine.end().is_some(), "{machine:?} runs without its directory");
    machine.lose_disk();
}

/// Sends a large command of the root to a follower behind a slow link, which may restart meanwhile.
pub(super) async fn catch_up(site: &Site, far: &Machine, dice: &mut Dice) {
    let leads = |it: &Machine| {
        it.id() != far.id() && root(it).is_some_and(|it| it.fencing_token().is_some())
    };
    let Some(leader) = site.world.machines().into_iter().find(leads) else { return };
    let network = site.world.network();
    network.throttle(leader.id(), far.id(), MEGABIT);
    network.delay(leader.id(), far.id(), Duration::from_millis(dice.below(300)));
    let mut copies_max = 1;
    if dice.chance(500) {
        far.kill();
        // A leader cannot tell the late rejection of an append from before its probe from a new one.
        copies_max = 2;
    }
    let sent = network.bytes_sent(leader.id(), far.id());
    let execute = |bytes| callers::execute(site, &leader, GroupId::ROOT, Command::ballast(bytes));
    execute(6 * MEGABIT).await.expect("a majority is near");
    let index = root(&leader).expect("it runs").status().committed;
    far.start().await.expect("there is no fault");
    let has_arrived =
        timeout(10 * SECOND, root(far).expect("it runs").applied().at_least(index)).await.is_ok();
    let sent = network.bytes_sent(leader.id(), far.id()) - sent;
    assert!(
        has_arrived && sent < (6 * copies_max + 2) * MEGABIT,
        "{far:?} was sent {sent} bytes; caught up: {has_arrived}"
    );
    drop(execute(0).await); // A large state would slow the rest of the run down.
}

fn remove_files(machine: &Machine, dir: &str) {
    let disk = machine.disk();
    for (path, _) in disk.files().iter().filter(|(path, _)| path.starts_with(dir)) {
        disk.remove(path)
            .and_then(|()| disk.sync_dir(path.parent().unwrap_or(path)))
            .expect("there is no fault");
    }
}
