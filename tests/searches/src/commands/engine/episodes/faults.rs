//! Random faults, restarts and outages.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use kontiki_testkit::world::Machine;
use tokio::time::{Instant, sleep};

use super::Episode;
use crate::commands::engine::calls::Via;
use crate::commands::engine::checks::contents;
use crate::commands::engine::cluster::{OUTSIDE, until, within};
use crate::commands::engine::load::{Load, Mix};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{Command, GLITCH};

/// The time that the replicated clock may lose with each term, in election timeouts.
const ELECTION_TIMEOUTS: u32 = 2;

pub(super) async fn work(episode: &Episode) {
    episode.work().await;
    episode.work().await;
}

/// Lets several operators get in each other's way.
pub(super) async fn operate(episode: &Episode) {
    let _rival = episode.start_operator();
    work(episode).await;
}

/// Upgrades one machine after the other.
pub(super) async fn upgrade(episode: &Episode) {
    let rollout = async {
        for machine in episode.world.machines() {
            episode.upgrade(&machine).await;
            episode.pause(2000).await;
        }
    };
    let working = async {
        episode.work().await;
        episode.world.heal().await;
    };
    tokio::join!(biased; rollout, working);
}

/// Lets one replica diverge. A second one would have to wait ten minutes for its repair.
pub(super) async fn glitch(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let has_peers = episode.members(group).await.len() > 2;
    if has_peers && !mem::replace(&mut episode.facts().has_glitched, true) {
        GLITCH.set(true);
        drop(episode.execute(&episode.machine, group, Command::Glitch).await);
        sleep(5 * SECOND).await;
    }
}

/// Lets the task of a leader panic. It must run again.
pub(super) async fn fail_leader_task(episode: &Episode) {
    let leader = episode.members(episode.pick(episode.groups())).await.remove(0);
    let starts = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&starts);
    let task = move |_| {
        let earlier = counter.fetch_add(1, Relaxed);
        async move { assert!(earlier > 0, "the task of a leader panics") }
    };
    leader.machine.spawn(leader.node.while_leader(task));
    within(2 * SECOND, "the restart of a leader's task", until(async || starts.load(Relaxed) > 1))
        .await;
}

/// Leaves a group idle, perhaps while its machines restart in turn. Its clock must keep up, and its
/// timer must fire without a further command.
pub(super) async fn idle(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let has_peers = episode.members(group).await.len() > 2;
    let after = 15 * SECOND;
    let schedule = Command::Schedule { count: episode.pick([0, 1]), after };
    let first =
        episode.execute(episode.any_way(), group, schedule).await.expect("there is no fault");
    let began = Instant::now();
    let (restarts, rest) = episode.pick([(0, 70), (1, 0), (8, 0), (8, 0)]);
    let mut last = episode.machine.clone();
    for machine in episode.world.machines().iter().cycle().take(restarts).filter(|_| has_peers) {
        sleep(7 * episode.plan.election_timeout).await;
        if episode.chance(500) {
            machine.stop().await;
        }
        episode.restart(machine).await;
        last = machine.clone();
    }
    sleep(rest * SECOND).await;
    let idle = began.elapsed();
    let state = if episode.chance(500) { contents(&last, group).await } else { None };
    for via in [Via::from(&last), episode.any_way(), episode.any_way()] {
        let Ok(second) = episode.execute(via, group, Command::Echo(0)).await else { continue };
        let terms = (second.term - first.term) as u32;
        let loss_max = terms * ELECTION_TIMEOUTS * episode.plan.election_timeout + idle / 50;
        let advance = second.time - first.time;
        assert!(
            advance + loss_max + SECOND / 100 >= idle,
            "in {idle:?} and {terms} terms, the clock advances by {advance:?}"
        );
        let is_pending = matches!(&state, Some(Ok(state)) if state.pending_timers > 0);
        assert!(
            !is_pending || idle < after + loss_max + SECOND,
            "after {idle:?}, a timer has not fired"
        );
    }
}

/// Stops all machines for longer than a call may take. A waiting query must outlast that.
pub(super) async fn black_out(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let seen = episode.read(Via::Outside, group, 0).await.expect("there is no fault");
    let outage = async {
        sleep(SECOND).await;
        episode.world.machines().iter().for_each(Machine::cut_power);
        sleep(3 * episode.plan.call_time()).await;
        episode.complete_root().await;
        let _load = episode.start(Load { mix: Mix::Appends, pause_ms: 200, group: Some(group) });
        within(60 * SECOND, "the answer to a waiting query", std::future::pending::<()>()).await;
    };
    tokio::select! {
        biased;
        more = episode.wait_for_more(group, &seen) => more.expect("a waiting query has no timeout"),
        () = outage => {}
    }
}

/// Cuts a member off from its peers, but not from its callers. Its state is soon out of date.
pub(super) async fn partition(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let members = episode.members(group).await;
    let apart = episode.pick([&members[0], &members[members.len() - 1]]).machine.id();
    let _load = episode.start(Load { mix: Mix::Everything, pause_ms: 100, group: Some(group) });
    episode.pause(1000).await;
    for machine in episode.world.machines().iter().filter(|machine| machine.id() != apart) {
        episode.world.network().cut(machine.id(), apart);
    }
    sleep(5 * episode.plan.election_timeout).await;
}

/// Cuts leaders off, and reads from them while the others write. The members have different timeouts, and
/// some restart with new ones during the lease.
pub(super) async fn outlive_lease(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let timeout = episode.plan.election_timeout;
    for _ in 0..4 {
        drop(episode.execute(&episode.machine, group, episode.append(0)).await);
        let members = episode.members(group).await;
        let [leader, follower, ..] = &members[..] else { return };
        episode.world.network().isolate(leader.machine.id());
        for member in members[1..].iter().filter(|_| episode.chance(300)) {
            member.machine.kill();
            drop(member.machine.start());
        }
        for round in 0..20 {
            let cluster = episode.cluster.clone();
            let via = Via::from(&leader.machine);
            episode.begin(async move { drop(cluster.read(via, group, 0).await) });
            if round % 5 == 1 {
                let cluster = episode.cluster.clone();
                let via = Via::from(&follower.machine);
                episode.begin(
                    async move { drop(cluster.execute(via, group, cluster.append(0)).await) },
                );
            }
            sleep(timeout / 20).await;
        }
        episode.world.heal().await;
        episode.finish_pending().await;
        // An election favours the shortest timeout.
        drop(leader.node.transfer_leadership(Some(episode.pick(&members).id)).await);
        sleep(timeout).await;
    }
}

/// Lets no answer reach one machine until its calls have timed out.
pub(super) async fn lose_answers(episode: &Episode) {
    let _load = episode.start(Load { mix: Mix::Appends, pause_ms: 50, group: None });
    sleep(SECOND).await;
    let deaf = episode.pick([OUTSIDE, episode.machine.id()]);
    for machine in episode.world.machines().iter().filter(|machine| machine.id() != deaf) {
        episode.world.network().cut_one_way(machine.id(), deaf);
    }
    sleep(episode.plan.call_time() + SECOND).await;
}
