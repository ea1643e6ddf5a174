//! One backup of all groups.

use std::path::Path;
use std::time::Duration;

use kontiki::host::HostError;
use kontiki::{Builder, CallerLimits, ExecuteError, GroupId, Host, NotExecuted};
use kontiki_testkit::world::World;
use tokio::time::{sleep, timeout};

use super::callers::connect;
use super::{ALL, Root, Texts, on_hosts, open, start, start_group};

pub(super) const FILE: &str = "/backup";

/// The groups 1 to 3 with one replica each, on the host of the same number, and the text of that number.
const FORMAT_1: &[u8] = include_bytes!("../../formats/all-groups-1.backup");

pub(super) fn saved(world: &World) -> Vec<u8> {
    let mut files = world.machine(1).disk().files().into_iter();
    files.find(|(path, _)| path == Path::new(FILE)).expect("written").1
}

/// Replaces all hosts by those of a new cluster, and returns the first.
async fn restore(world: &World, file: &[u8], count: u64) -> Host<Root> {
    world.machines().iter().for_each(|it| it.uninstall());
    for machine in (1..=count).map(|id| world.machine(id)) {
        machine.lose_disk();
        machine.disk().put_file(Path::new(FILE), file);
    }
    let program = |it: Builder| {
        it.found_from_backup(FILE)
            .serve_callers(CallerLimits::default())
            .start_host(Root, start_group)
    };
    world.start(count, program).await.get(1).await
}

async fn all(host: &Host<Root>, group: u64) -> Vec<String> {
    host.remote(GroupId(group), []).query(ALL, ()).await.expect("answered")
}

#[test]
fn a_command_never_appears_without_those_that_had_returned_before_it() {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        for group in 1..=2 {
            one.create(GroupId(group), [group + 1], "texts").await.expect("created");
        }
        // Host 3 hears of the backup much later than host 2, and writes to both groups in turn.
        let three = hosts.get(3).await;
        let writer = world.spawn(async move {
            for remote in [1, 2].map(|it| three.remote::<Texts>(GroupId(it), [])).iter().cycle() {
                remote.execute("a".into()).await.expect("no call fails");
            }
        });
        world.network().delay(1, 3, Duration::from_millis(100));
        sleep(Duration::from_millis(500)).await;
        let before = all(&one, 2).await.len();
        one.backup(FILE).await.expect("saved");
        writer.abort();

        let one = restore(&world, &saved(&world), 3).await;
        let [first, second] = [all(&one, 1).await.len(), all(&one, 2).await.len()];
        assert!(0 < before && before <= second, "{before} {second}");
        assert!(first == second || first == second + 1, "{first} {second}");
    });
}

#[test]
fn format_1_is_restored_on_other_hosts_whose_start_up_code_is_unchanged() {
    World::run(0, async |world| {
        let one = restore(&world, FORMAT_1, 2).await;
        for group in 1..=3 {
            one.create(GroupId(group), [group], "texts").await.expect("it exists");
            assert_eq!(all(&one, group).await, [group.to_string()]);
        }
        assert!(matches!(
            one.create(GroupId(1), [1], "watch").await,
            Err(HostError::Conflict { .. })
        ));
        one.move_replica(GroupId(1), 1, 2).await.expect("moved");
        one.remove(GroupId(3)).await.expect("removed");

        // A state of several pieces survives a second generation, which refuses the callers of the first.
        let old = connect(&world).await.expect("connects").remote::<Texts>(GroupId(1));
        for _ in 0..2 {
            old.execute("x".repeat(600_000)).await.expect("executed");
        }
        one.backup(FILE).await.expect("saved");
        let one = restore(&world, &saved(&world), 1).await;
        assert_eq!(all(&one, 1).await.concat().len(), 1_200_001);
        assert!(matches!(
            one.create(GroupId(3), [1], "texts").await,
            Err(HostError::Removed { .. })
        ));
        let refused = old.execute("late".into()).await;
        assert!(
            matches!(refused, Err(ExecuteError::NotExecuted(NotExecuted::Refused(_)))),
            "{refused:?}"
        );
    });
}

#[test]
fn a_group_without_a_leader_fails_the_backup_and_leaves_the_earlier_file() {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        for group in 1..=3 {
            one.create(GroupId(group), [group], "texts").await.expect("created");
            one.remote::<Texts>(GroupId(group), [])
                .execute(group.to_string())
                .await
                .expect("executed");
        }
        one.backup(FILE).await.expect("saved");
        let earlier = saved(&world);
        world.machine(3).kill();
        let error = one.backup(FILE).await.expect_err("incomplete");
        assert!(error.to_string().contains("group 3 has no leader"), "{error}");
        assert_eq!(saved(&world), earlier);

        let error = one.restore(GroupId(9), [1], "texts", FILE).await.expect_err("refused");
        assert!(error.to_string().contains("is a backup of all groups"), "{error}");
    });
}

#[test]
#[ignore = "slow: repeats a restore for each of its writes"]
fn a_restore_that_loses_its_power_at_any_write_is_finished_by_the_next_start() {
    World::run(0, async |world| {
        let machine = world.machine(1);
        for operations in 0.. {
            machine.lose_disk();
            machine.disk().put_file(Path::new(FILE), FORMAT_1);
            machine.disk().cut_after(operations);
            if machine
                .builder(1)
                .found_from_backup(FILE)
                .start_host(Root, start_group)
                .await
                .is_ok()
            {
                return assert!(operations > 30);
            }
            machine.cut_power();
            let host = start(machine.builder(1).found_from_backup(FILE)).await;
            host.create(GroupId(3), [3], "texts").await.expect("it exists");
            assert_eq!(all(&host, 3).await, ["3"], "after {operations} operations");
        }
    });
}

#[test]
fn a_founder_without_the_file_gets_its_replicas_from_others_and_never_serves_an_empty_group() {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        for (group, founders) in [(GroupId(1), vec![1, 2, 3]), (GroupId(2), vec![3])] {
            one.create(group, founders, "texts").await.expect("created");
            one.remote::<Texts>(group, []).execute("a".into()).await.expect("executed");
        }
        one.backup(FILE).await.expect("saved");
        let file = saved(&world);
        for machine in world.machines() {
            machine.uninstall();
            machine.lose_disk();
            machine.disk().put_file(Path::new(FILE), &file);
        }
        let members = [1, 2, 3].map(|id| (id, world.machine(id).address()));
        let founder = |id| world.machine(id).builder(id).members(members.clone()).rejoin();
        let restored = [
            start(founder(1).found_from_backup(FILE)).await,
            start(founder(2).found_from_backup(FILE)).await,
            start(founder(3).found_from_backup(FILE)).await,
        ];
        restored[0].root().execute(()).await.expect("executed");
        restored[2].shutdown().await;
        world.machine(3).lose_disk();

        let three = start(founder(3)).await;
        three.create(GroupId(1), [1, 2, 3], "texts").await.expect("it exists");
        assert_eq!(open(&three, 1).await.read(|it| it.0.concat()).await, Ok("a".into()));
        assert_eq!(three.create(GroupId(2), [3], "texts").await, Err(HostError::Lost(GroupId(2))));
        let refused = three.remote::<Texts>(GroupId(2), []).execute("b".into()).await;
        assert_eq!(refused, Err(NotExecuted::Lost(GroupId(2)).into()));
    });
}

#[test]
#[ignore = "slow: simulates hosts through several restarts"]
fn a_host_that_restores_a_second_time_serves_nothing_and_rejoins() {
    World::run(0, async |world| {
        let with_backup = |id| world.machine(id).disk().put_file(Path::new(FILE), FORMAT_1);
        (1..=3).for_each(with_backup);
        let hosts = world.start(3, |builder: Builder| {
            let builder =
                builder.found_from_backup(FILE).rejoin().serve_callers(CallerLimits::default());
            builder.start_host(Root, start_group)
        });
        let hosts = hosts.await;
        let outside = connect(&world).await.expect("connects").remote::<Texts>(GroupId(1));
        assert_eq!(outside.execute("a".into()).await, Ok(2));
        hosts.get(2).await.move_replica(GroupId(1), 1, 2).await.expect("moved");
        world.settle().await;

        world.machines().iter().for_each(|machine| machine.kill());
        world.machine(1).lose_disk();
        with_backup(1);
        world.machine(1).start().await.expect("no other host answers");
        let inside = hosts.get(1).await.remote::<Texts>(GroupId(1), []);
        for remote in [&outside, &inside] {
            assert_eq!(remote.execute("b".into()).await, Err(NotExecuted::Unavailable.into()));
        }

        world.settle().await;
        let one = hosts.get(1).await;
        assert_eq!(one.id().get(), 1 + (1 << 32));
        assert_eq!(all(&one, 1).await, ["1", "a"]);
        assert_eq!(outside.execute("c".into()).await, Ok(3));
    });
}

#[test]
fn a_fifth_backup_waits_for_one_of_the_others() {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        let backup = |number: u8| one.backup(format!("{FILE}-{number}"));
        // These four stay open, because nobody polls them again.
        let mut stalled = Vec::from([1, 2, 3, 4].map(|it| Box::pin(backup(it))));
        world.network().delay(1, 3, Duration::from_millis(200));
        world.network().delay(1, 2, Duration::from_millis(200));
        for backup in &mut stalled {
            timeout(Duration::from_millis(700), backup).await.expect_err("it takes longer");
        }
        let error = backup(5).await.expect_err("refused");
        assert!(error.to_string().contains("is in 4 other backups"), "{error}");
        stalled.pop();
        backup(5).await.expect("saved");
    });
}
