//! Mixed loads on a healthy group. A call may be refused only if the group could not have executed it in time.
//!
//! | check | episodes |
//! |---|---|
//! | spare capacity: `apply` has time for the calls, so none fails | `beside_slow`, `beside_very_slow`, `hasty_beside_patient`, `endless_calls` |
//! | a control run: the same load without admission is not served clearly better | `control_run` |
//! | no memory of old faults: each stall costs as little as the first | `stall_repeatedly`, `hasty_beside_slow` |
//! | the guard fires: most work of an overload reaches its callers | `hasty_overload`, `patient_overload` |
//! | the guard fires: quick commands fill no more than a window | `fill_window` |

use std::time::Duration;

use futures_util::future::join_all;
use kontiki::{ExecuteError, NotExecuted};
use tokio::time::{Instant, sleep, timeout};

use super::Episode;
use super::slowness::Team;
use crate::commands::engine::checks::budgets::{CONTROL_ENTRIES, WINDOW_MAX};
use crate::commands::engine::cluster::within;
use crate::commands::engine::cluster::{host_of, retry};
use crate::commands::engine::mixed_load::{Background, Calls, Entrance, MILLI, beside};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::attempt;
use crate::commands::engine::service::worker::{MACHINE_KIND, WorkerMachine};

/// Makes calls that need at most a tenth of the time of `apply`, beside slow commands.
pub(super) async fn beside_slow(episode: &Episode) {
    let team = Team::create(episode).await;
    let members = members_of(&team);
    let (per_second, each) =
        episode.pick([(300, Duration::ZERO), (300, MILLI / 10), (20, 5 * MILLI)]);
    let calls = Calls::steady(per_second, each);
    let at = episode.pick([0, 1]);
    let background = episode.pick([
        Background::Import { at, streams: 1, each: episode.pick([50, 500, 1500]) * MILLI },
        Background::Import { at, streams: 8, each: 200 * MILLI },
        Background::Loops { members: episode.pick([1, 3]), each: episode.pick([100, 300]) * MILLI },
    ]);
    let entrance = any_entrance(episode, &team);
    episode.world.note(format_args!("{calls:?} through {entrance:?}, beside {background:?}"));
    beside(background, &members, calls.offer(&[entrance])).await.assert_no_failure();
}

/// Makes quick calls while members run one very slow command at a time: in the session of such a member, or
/// from another process.
pub(super) async fn beside_very_slow(episode: &Episode) {
    let team = Team::create(episode).await;
    let members = members_of(&team);
    let entrances = [any_entrance(episode, &team)];
    let (count, each, per_second) = episode.pick([(3, 1000, 30), (3, 1200, 1), (1, 2500, 30)]);
    let background = Background::Loops { members: count, each: each * MILLI };
    let calls = Calls { time: 20 * SECOND, ..Calls::steady(per_second, Duration::ZERO) };
    episode.world.note(format_args!("{calls:?} through {entrances:?}, beside {background:?}"));
    beside(background, &members, calls.offer(&entrances)).await.assert_no_failure();
}

/// Offers one load to a state machine twice: through its session, and as bare proposals, which nothing refuses.
pub(super) async fn control_run(episode: &Episode) {
    let (per_second, each) = episode.pick([(300, MILLI / 10), (40, 5 * MILLI), (100, 15 * MILLI)]);
    let calls = Calls::steady(per_second, each);
    let background = episode.pick([
        Background::Nothing,
        Background::Loops { members: episode.pick([1, 3]), each: episode.pick([100, 300]) * MILLI },
        Background::Reads(episode.pick([200, 500, 2000]) * MILLI),
    ]);
    episode.world.note(format_args!("{calls:?} beside {background:?}"));
    let mut answered = Vec::new();
    for entrance in [Entrance::Session, Entrance::Bare] {
        let members = Vec::from_iter(create_machines(episode).await.into_iter().map(entrance));
        answered.push(beside(background, &members, calls.offer(&members[..1])).await.answered);
    }
    let [guarded, control] = answered[..] else { unreachable!("there are two runs") };
    // The control run can get more than half of the time only by taking it from the other work.
    let due = match background {
        Background::Nothing => control,
        _ => control.min((calls.time / 2).div_duration_f64(each) as usize),
    };
    assert!(
        10 * guarded >= 9 * due,
        "{guarded} calls are answered, and {control} without admission"
    );
}

/// Lets all disks stall several times, each time for well below the call timeout.
pub(super) async fn stall_repeatedly(episode: &Episode) {
    let team = Team::create(episode).await;
    let entrances = [any_entrance(episode, &team)];
    for _ in 0..3 {
        let stalling = async {
            episode.pause(2000).await;
            stall(episode, episode.pick([2500, 4500]) * MILLI).await;
        };
        let calls = Calls { time: 7 * SECOND, ..Calls::steady(150, Duration::ZERO) };
        let (tally, ()) = tokio::join!(biased; calls.offer(&entrances), stalling);
        tally.assert_no_failure();
    }
}

/// Lets callers in a loop keep two seconds of work in the queue, beside a few that give up almost at once.
pub(super) async fn hasty_beside_patient(episode: &Episode) {
    const EACH: Duration = Duration::from_millis(20);
    let team = Team::create(episode).await;
    let entrances = [any_entrance(episode, &team)];
    let hasty = Calls { patience: 40 * MILLI, ..Calls::steady(episode.pick([10, 50]), MILLI) };
    let end = Instant::now() + hasty.time;
    let patient = (0..100).map(async |_| {
        while Instant::now() < end {
            let outcome = entrances[0].execute(EACH).await;
            assert_eq!(outcome, Ok(()), "a patient caller starves beside hasty ones");
        }
    });
    tokio::join!(biased; hasty.offer(&entrances), join_all(patient));
}

/// Lets quick calls wait behind an import for most of their callers' patience. One stall makes some callers give
/// up, but the later ones must be answered again.
pub(super) async fn hasty_beside_slow(episode: &Episode) {
    let team = Team::create(episode).await;
    let entrances = [any_entrance(episode, &team)];
    let per_second = episode.pick([10, 100]);
    let calls = Calls { patience: 480 * MILLI, ..Calls::steady(per_second, Duration::ZERO) };
    let load = async {
        let during_stall = Calls { time: 2 * SECOND, ..calls }.offer(&entrances);
        tokio::join!(biased; during_stall, stall(episode, SECOND));
        calls.offer(&entrances).await
    };
    // A call may wait for two of these. After half a second, it would also wait for a confirmation.
    let import = Background::Import { at: 1, streams: 1, each: 220 * MILLI };
    let answered = beside(import, &members_of(&team), load).await.answered as u64;
    let offered = u64::from(per_second) * calls.time.as_secs();
    assert!(100 * answered >= 98 * offered, "only {answered} of {offered} calls are answered");
}

/// Offers several times the load that `apply` can take, in one session or four, with callers that give up.
pub(super) async fn hasty_overload(episode: &Episode) {
    let team = Team::create(episode).await;
    let mut entrances = members_of(&team);
    entrances.push(Entrance::Remote(team.remote.clone()));
    let mut entrances = episode.shuffled(entrances);
    entrances.truncate(episode.pick([1, 4]));
    let patience = episode.pick([250, 2000]) * MILLI;
    let calls = Calls { patience, ..Calls::steady(episode.pick([200, 600]), 10 * MILLI) };
    episode.world.note(format_args!("{calls:?} through {entrances:?}"));
    let answered = calls.offer(&entrances).await.answered;
    let executed = team.executed().await;
    assert!(
        calls.each * executed as u32 >= calls.time * 8 / 10 && 10 * answered >= 7 * executed,
        "{executed} commands are executed, and {answered} of them answered"
    );
}

/// Offers three times the load that `apply` can take, with callers that wait, while the group gets slower.
/// Hardly any outcome may be unknown.
pub(super) async fn patient_overload(episode: &Episode) {
    let team = Team::create(episode).await;
    let members = members_of(&team);
    let entrances = [any_entrance(episode, &team)];
    let calls = Calls { time: 3 * episode.plan.call_time(), ..Calls::steady(60, 50 * MILLI) };
    let slowing = async {
        sleep(calls.time / 2).await;
        let background = Background::Import { at: 2, streams: 1, each: 500 * MILLI };
        beside(background, &members, sleep(calls.time / 2)).await;
    };
    let (tally, ()) = tokio::join!(biased; calls.offer(&entrances), slowing);
    let refused = tally.count(&ExecuteError::NotExecuted(NotExecuted::Overloaded));
    let unknown = tally.failures.len() - refused;
    assert!(
        5 * unknown <= tally.answered,
        "{unknown} are unknown, and {} answered",
        tally.answered
    );
}

/// Lets quick calls grow a window to its largest size, and then keeps twice as many behind a slow command.
pub(super) async fn fill_window(episode: &Episode) {
    let team = Team::create(episode).await;
    let node = &team.nodes[0];
    let call = async |time| node.execute(time).await.expect("there is no fault");
    let quick_calls = || join_all((0..2 * WINDOW_MAX.get()).map(|_| call(Duration::ZERO)));
    for _ in 0..3 {
        quick_calls().await;
    }
    let counting = async {
        let before = node.status().last;
        sleep(100 * MILLI).await;
        let in_flight = node.status().last.0 - before.0;
        let in_flight_max = WINDOW_MAX.get() + CONTROL_ENTRIES;
        assert!(in_flight <= in_flight_max, "one session has {in_flight} commands in flight");
    };
    let later = async {
        // Concurrent calls have no order, so the quick ones could pass the slow one.
        sleep(20 * MILLI).await;
        tokio::join!(biased; counting, quick_calls());
    };
    tokio::join!(biased; call(200 * MILLI), later);
}

/// Turns the call timeout off. Calls must still be executed, and leave only a short backlog.
pub(super) async fn endless_calls(episode: &Episode) {
    episode.facts().deployment.call_timeout = Some(Duration::MAX);
    for machine in episode.world.machines() {
        episode.restart(&machine).await;
    }
    episode.connect_caller(&episode.machine).await;
    episode.recover().await;
    let team = Team::create(episode).await;
    let entrances = [any_entrance(episode, &team)];
    let probing = async {
        // The session computes the patience of this caller from the call timeout.
        drop(timeout(5 * MILLI, entrances[0].execute(10 * MILLI)).await);
        sleep(3 * SECOND).await;
        let probe = within(SECOND, "a call beside endless ones", team.nodes[2].execute(MILLI));
        probe.await.expect("there is no fault");
    };
    let calls = Calls { time: 3 * SECOND, ..Calls::steady(300, 10 * MILLI) };
    let (tally, ()) = tokio::join!(biased; calls.offer(&entrances), probing);
    tally.assert_no_failure();
}

/// Lets all disks hang for this time.
async fn stall(episode: &Episode, time: Duration) {
    let machines = episode.world.machines();
    machines.iter().for_each(|machine| machine.delay_disk(Duration::MAX));
    sleep(time).await;
    machines.iter().for_each(|machine| machine.delay_disk(Duration::ZERO));
}

fn members_of(team: &Team) -> Vec<Entrance> {
    team.nodes.iter().cloned().map(Entrance::Node).collect()
}

fn any_entrance(episode: &Episode, team: &Team) -> Entrance {
    episode.pick([Entrance::Node(team.nodes[0].clone()), Entrance::Remote(team.remote.clone())])
}

/// Creates a group of state machines that is deleted after the episode.
async fn create_machines(episode: &Episode) -> Vec<kontiki::host::MachineNode<WorkerMachine>> {
    let group = episode.next_group();
    episode.doom(group);
    let machines = &episode.world.machines()[..3];
    let hosts = Vec::from_iter(machines.iter().map(host_of));
    let created =
        attempt!(machines[0], |server| server.host().create(group, hosts, MACHINE_KIND).await);
    created.expect("there is no fault");
    let mut nodes = Vec::new();
    for machine in machines {
        let open = async || attempt!(machine, |server| server.host().open_machine(group).await);
        let node = retry(open).await;
        Entrance::Session(node.clone()).execute(Duration::ZERO).await.expect("there is no fault");
        nodes.push(node);
    }
    nodes
}
