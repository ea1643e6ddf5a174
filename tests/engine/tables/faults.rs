//! A replica has its rows, or refuses and names the file.

use std::path::Path;

use kontiki::host::HostError;
use kontiki::kontiki_storage::Disk;
use kontiki::{ReadError, StartErrorKind};
use kontiki_testkit::world::{End, Machine};

use super::*;

const FILE: &str = "/raft/tables.db";

pub(super) fn file(machine: &Machine) -> Vec<u8> {
    machine.disk().files().into_iter().find(|(path, _)| path == FILE).expect("it exists").1
}

/// Returns a missing, an outdated or a damaged file.
fn harmed(kind: u64, old: Vec<u8>, mut new: Vec<u8>) -> Option<Vec<u8>> {
    new.iter_mut().skip(9000).step_by(4096).for_each(|byte| *byte ^= 1);
    [None, Some(old), Some(new)][kind as usize].take()
}

fn replace_file(machine: &Machine, bytes: Option<Vec<u8>>) {
    machine.kill();
    match bytes {
        Some(bytes) => machine.disk().put_file(Path::new(FILE), &bytes),
        None => machine.disk().remove(Path::new(FILE)).expect("removed"),
    }
}

/// Adds 1 in each group, and leaves the command only in the file, which it returns.
async fn advance(machine: &Machine, nodes: &[Node<Sums>]) -> Vec<u8> {
    for node in nodes {
        add(node, 1, 1).await;
        compact(node).await;
    }
    file(machine)
}

#[test]
fn a_sole_node_refuses_until_its_file_is_back() {
    run(async |world| {
        let nodes = nodes(&world, 1).await;
        let machine = &world.machine(1);
        for kind in 0..3 {
            let old = advance(machine, &nodes.running()).await;
            let new = advance(machine, &nodes.running()).await;
            replace_file(machine, harmed(kind, old, new.clone()));
            let Err(End::Refused(error)) = machine.start().await else { panic!("it has started") };
            assert_eq!(error.kind(), StartErrorKind::StateLost);
            assert!(error.to_string().contains(FILE), "{error}");

            replace_file(machine, Some(new));
            world.settle().await;
            assert_eq!(sums(&nodes.get(1).await).await, [(1, 2 * kind + 2)]);
        }
    });
}

#[test]
#[ignore = "slow: writes 120 MB three times"]
fn a_long_replay_that_differs_does_not_replace_the_saved_rows() {
    run(async |world| {
        let program =
            |builder: Builder| builder.log_retention(3600 * SECOND).start(Sums::default());
        let nodes = world.start(1, program).await;
        let machine = &world.machine(1);
        let node = nodes.get(1).await;
        add(&node, 1, 1).await;
        node.snapshot().await.expect("saved");
        let saved = file(machine);
        add(&node, 1, 1).await;
        for _ in 0..15 {
            let texts = Command::Texts { count: 1, key_bytes: 1, bytes: 8_000_000 };
            node.execute(texts).await.expect("executed");
        }
        sleep(SECOND).await;

        replace_file(machine, Some(saved));
        GLITCH.set(5);
        drop(machine.start());
        sleep(10 * SECOND).await;
        assert!(matches!(nodes.get(1).await.read(|_| ()).await, Err(ReadError::Diverged(_))));
        machine.kill();
        world.settle().await;
        assert_eq!(sums(&nodes.get(1).await).await, [(1, 2)]);
    });
}

#[test]
#[ignore = "slow: simulates hosts through several restarts"]
fn a_host_rebuilds_its_groups_and_only_a_sole_replica_waits_for_the_file() {
    for kind in 0..3 {
        run(async |world| {
            let sole = GroupId(8);
            let hosts = hosts(&world, 3).await;
            let host = hosts.get(1).await;
            host.create(SHARD, [1, 2, 3], "").await.expect("created");
            host.create(sole, [1], "").await.expect("created");
            let machine = &world.machine(1);
            let nodes =
                [host.root().clone(), open(&hosts, 1, SHARD).await, open(&hosts, 1, sole).await];
            let old = advance(machine, &nodes).await;
            let new = advance(machine, &nodes).await;
            for id in [2, 3] {
                compact(&open(&hosts, id, SHARD).await).await;
            }

            replace_file(machine, harmed(kind, old, new.clone()));
            world.heal().await;
            sleep(5 * SECOND).await;
            let host = hosts.get(1).await;
            assert_eq!(sums(host.root()).await, [(1, 2)]);
            assert_eq!(sums(&open(&hosts, 1, SHARD).await).await, [(1, 2)]);
            let error = host.open::<Sums>(sole).await.expect_err("it refuses");
            assert!(error.to_string().contains(FILE), "{error}");

            replace_file(machine, Some(new));
            world.settle().await;
            assert_eq!(sums(&open(&hosts, 1, sole).await).await, [(1, 2)]);
        });
    }
}

#[test]
fn replicas_without_their_files_refuse_and_one_file_revives_them_all() {
    run(async |world| {
        let hosts = hosts(&world, 3).await;
        hosts.get(1).await.create(SHARD, [1, 2, 3], "").await.expect("created");
        let groups = async |id| [hosts.get(id).await.root().clone(), open(&hosts, id, SHARD).await];
        let mut last = Vec::new();
        for id in 1..=3 {
            last = advance(&world.machine(id), &groups(id).await).await;
        }
        world.machines().iter().for_each(|it| replace_file(it, None));
        world.heal().await;
        sleep(5 * SECOND).await;
        for node in groups(1).await {
            let error = node.read(|_| ()).await.expect_err("it refuses");
            assert!(error.to_string().contains(FILE), "{error}");
            node.execute(Command::Add(1, 9)).await.expect_err("it refuses");
            node.force_state().await.expect_err("it has none");
        }
        let unknown =
            hosts.get(1).await.remote::<Sums>(GroupId(9), []).execute(Command::HashMap).await;
        assert_eq!(unknown, Err(NotExecuted::Unavailable.into()), "the registry is lost too");

        replace_file(&world.machine(3), Some(last));
        world.settle().await;
        for node in groups(1).await {
            assert_eq!(sums(&node).await, [(1, 3)]);
        }
    });
}

#[test]
fn damage_that_no_call_meets_is_found_and_repaired() {
    run(async |world| {
        let nodes = nodes(&world, 3).await;
        let machine = &world.machine(1);
        nodes
            .get(1)
            .await
            .execute(Command::Texts { count: 20, key_bytes: 1, bytes: 3000 })
            .await
            .expect("executed");
        let mut bytes = advance(machine, &nodes.running()).await;
        let row = bytes.windows(6).position(|it| it == b"texts\x09").expect("stored");
        bytes[row + 100] ^= 1;
        replace_file(machine, Some(bytes));
        world.heal().await;
        sleep(3 * SECOND).await;
        let end = machine.end().expect("it has stopped").to_string();
        assert!(end.contains("/raft/tables.db is damaged"), "{end}");

        world.settle().await;
        let intact =
            |it: &Sums| it.0.range(TEXTS, ..).filter(|(_, text)| *text == "x".repeat(3000)).count();
        assert_eq!(nodes.get(1).await.read(intact).await, Ok(20));
    });
}

#[test]
fn a_bad_sector_is_found_behind_the_cache_and_repaired() {
    run(async |world| {
        let nodes = nodes(&world, 3).await;
        let machine = &world.machine(1);
        let texts = Command::Texts { count: 20, key_bytes: 1, bytes: 3000 };
        nodes.get(1).await.execute(texts).await.expect("executed");
        let bytes = advance(machine, &nodes.running()).await;
        let row = bytes.windows(6).position(|it| it == b"texts\x09").expect("stored");
        machine.disk().make_unreadable(Path::new(FILE), row as u64);
        machine.kill();
        world.heal().await;
        sleep(3 * SECOND).await;
        let end = machine.end().expect("it has stopped").to_string();
        assert!(end.contains("/raft/tables.db is damaged"), "{end}");

        world.settle().await;
        assert_eq!(nodes.get(1).await.read(|it| it.0.range(TEXTS, ..).count()).await, Ok(20));
    });
}

#[test]
fn a_full_disk_stops_the_node_and_loses_nothing() {
    run(async |world| {
        let nodes = nodes(&world, 1).await;
        let node = nodes.get(1).await;
        advance(&world.machine(1), &nodes.running()).await;
        world.machine(1).disk().limit_growth(Some(0));
        node.execute(Command::Texts { count: 9, key_bytes: 1, bytes: 100_000 })
            .await
            .expect("the log has room");
        sleep(3 * SECOND).await;
        let end = world.machine(1).end().expect("it has stopped").to_string();
        assert!(end.contains("/raft/tables.db cannot be used"), "{end}");

        world.settle().await;
        assert_eq!(nodes.get(1).await.read(|it| it.0.range(TEXTS, ..).count()).await, Ok(9));
    });
}

/// Starts hosts whose root has no rows. Host 3 has saved those of a group, and then loses the file.
async fn delete_file_of_running_host(world: &World) -> Cluster<Host<Sums>> {
    let hosts = hosts(world, 3).await;
    hosts.get(1).await.create(SHARD, [1, 2, 3], "").await.expect("created");
    advance(&world.machine(3), &[open(&hosts, 3, SHARD).await]).await;
    world.settle().await;
    sleep(2 * SECOND).await;
    world.machine(3).disk().remove(Path::new(FILE)).expect("removed");
    hosts
}

#[test]
#[ignore = "slow: simulates hosts through several restarts"]
fn a_host_whose_file_is_deleted_stops_and_rebuilds_it_at_the_next_start() {
    for is_idle in [false, true] {
        run(async |world| {
            let hosts = delete_file_of_running_host(&world).await;
            if !is_idle {
                add(&open(&hosts, 1, SHARD).await, 1, 0).await;
            }
            sleep(if is_idle { 12 * SECOND } else { 3 * SECOND }).await;
            let end = world.machine(3).end().expect("it has stopped").to_string();
            assert!(end.contains("storage failed: /raft/tables.db cannot be used"), "{end}");

            world.settle().await;
            assert_eq!(sums(&open(&hosts, 3, SHARD).await).await, [(1, 1)]);
        });
    }
}

#[test]
fn no_vote_moves_to_a_host_whose_file_is_deleted() {
    run(async |world| {
        let one = delete_file_of_running_host(&world).await.get(1).await;
        let group = GroupId(8);
        one.create(group, [1, 2], "").await.expect("created");
        assert_eq!(one.move_replica(group, 2, 3).await, Err(HostError::TimedOut(group)));
    });
}

#[test]
fn a_row_that_cannot_be_read_stops_the_node_and_rejects_no_command() {
    run(async |world| {
        let nodes = world.start(1, |builder| {
            let mut first = Sums::default();
            first.0.insert(Table::<u64, String>::new("sums"), 1, &"no number".into());
            builder.start(first)
        });
        let nodes = nodes.await;
        let end = async || {
            sleep(SECOND).await;
            world.machine(1).end().expect("it has stopped").to_string()
        };
        let other_keys = Table::<u32, u64>::new("sums");
        assert_eq!(
            nodes.get(1).await.read(|it| it.0.get(other_keys, 1)).await,
            Err(ReadError::Stopped)
        );
        assert!(end().await.contains("have another type than u32"));

        world.settle().await;
        assert_eq!(
            nodes.get(1).await.execute(Command::Add(1, 1)).await,
            Err(kontiki::ExecuteError::Unknown)
        );
        assert!(end().await.contains("cannot read a row of the table `sums`"));
    });
}
