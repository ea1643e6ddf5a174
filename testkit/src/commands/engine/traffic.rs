//! The episodes that move much data. Without faults, each operation must succeed at its first attempt,
//! and a slow machine must delay only those that need it.

use std::sync::Arc;
use std::time::Duration;

use kontiki_platform::JoinSet;
use kontiki_testkit::Dice;
use kontiki_testkit::world::Machine;
use tokio::time::Instant;

use super::service::{Command, on};
use super::site::{Group, Site, hosts_of, pause, pick, root};
use super::{callers, operator};

/// The time for a move between sound machines.
const MOVE_MAX: Duration = Duration::from_secs(4);
pub(super) const MEGABIT: u64 = 125_000;

/// Gives a host further groups, and moves all of them away, perhaps while another host is slow.
pub(super) async fn drain(site: &Arc<Site>, source: &Machine, dice: &mut Dice) {
    let Some(host) = root(source).map(|it| it.status().id.get()) else { return };
    let further: Vec<_> = (0..dice.below(7)).map(|_| operator::next_group(site)).collect();
    for &group in &further {
        site.facts().groups.insert(group, Group { founders: vec![host], is_created: false });
        operator::repeat_creation(site, source, group).await;
        let filled = callers::execute(site, source, group, Command::ballast(dice.below(100_000)));
        filled.await.expect("there is no fault");
        on!(source, |it| it.open(group).await.ok()?.snapshot().await.ok());
    }
    let others = site.world.machines().into_iter().filter(|it| it.id() != source.id());
    let slow = pick(dice, others).filter(|_| dice.chance(700));
    slow.iter().for_each(|it| it.delay_disk(Duration::from_secs(2)));
    move_away(site, source, slow.as_ref(), dice).await;
    further.into_iter().for_each(|group| site.doom(group));
}

/// Moves the replicas of a host to random others, and lets the moves overlap.
pub(super) async fn move_away(
    site: &Arc<Site>,
    source: &Machine,
    slow: Option<&Machine>,
    dice: &mut Dice,
) {
    let Some(hosts) = root(source) else { return };
    let from = hosts.status().id.get();
    let slow = slow.and_then(root).map(|it| it.status().id.get());
    let mut moves = JoinSet::new();
    for group in site.groups().into_iter().skip(1) {
        let members = on!(source, |it| it.open(group).await.map(|node| hosts_of(&node)));
        let Some(Ok(members)) = members else { continue };
        let free = hosts_of(&hosts).into_iter().filter(|it| !members.contains(it));
        let Some(to) = pick(dice, free) else { continue };
        let is_hindered = slow.is_some_and(|slow| slow == to || members.contains(&slow));
        // A member whose host has left stays if no host was free.
        let is_whole = members.iter().all(|it| hosts_of(&hosts).contains(it));
        let site = Arc::clone(site);
        let source = source.clone();
        moves.spawn(async move {
            let began = Instant::now();
            let has_moved = operator::move_between(&site, &source, group, from, to).await;
            let took = began.elapsed();
            assert!(
                is_hindered || !is_whole || (has_moved && took < MOVE_MAX),
                "the move of group {group} to the sound host {to} is late or has failed, after {took:?}"
            );
        });
        pause(dice, if slow.is_some() { 4000 } else { 100 }).await;
    }
    while moves.join_next().await.is_some() {}
}

/// Sends a command that takes up to four seconds on the links of its caller.
pub(super) async fn call_over_slow_links(site: &Site, caller: &Machine, dice: &mut Dice) {
    let mut elsewhere = site.groups().split_off(1);
    for (machine, replica) in site.replicas().await {
        elsewhere.retain(|group| *group != replica.id || machine.id() != caller.id());
    }
    let Some(group) = pick(dice, elsewhere) else { return };
    for other in site.world.machines().iter().filter(|it| it.id() != caller.id()) {
        site.world.network().throttle(caller.id(), other.id(), MEGABIT);
    }
    let result =
        callers::execute(site, caller, group, Command::ballast(MEGABIT * dice.pick(&[1, 3, 4])))
            .await;
    assert!(result.is_ok(), "group {group} answers {result:?} over a slow link");
    // A large state would slow the rest of the run down.
    drop(callers::execute(site, caller, group, Command::ballast(0)).await);
}
