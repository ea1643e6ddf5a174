//! Read errors that pass destroy nothing, even if all members meet them at once.

use kontiki_testkit::world::Machine;

use super::*;

/// Lets the first page with these bytes fail, in each file whose name has this suffix.
fn make_unreadable(machine: &Machine, suffix: &str, pattern: &[u8]) {
    for (path, bytes) in machine.disk().files() {
        if path.to_string_lossy().ends_with(suffix)
            && let Some(offset) = bytes.windows(pattern.len()).position(|found| found == pattern)
        {
            machine.disk().make_unreadable(&path, offset as u64);
        }
    }
}

/// Leaves 20 texts only in the tables, and a sum of 30 partly in the log.
async fn fill(replicas: &[Node<Sums>]) {
    let texts = Command::Texts { count: 20, key_bytes: 1, bytes: 3000 };
    replicas[0].execute(texts).await.expect("executed");
    for replica in replicas {
        compact(replica).await;
    }
    for _ in 0..30 {
        add(&replicas[0], 1, 1).await;
    }
}

async fn assert_complete(node: &Node<Sums>) {
    assert_eq!(sums(node).await, [(1, 30)]);
    assert_eq!(node.read(|state| state.0.range(TEXTS, ..).count()).await, Ok(20));
}

async fn restart_all(world: &World) {
    world.machines().iter().for_each(Machine::cut_power);
    world.heal().await;
    sleep(2 * SECOND).await;
}

/// Starts all machines twice while a page fails, and once afterwards.
async fn fail_for_two_starts(world: &World, suffix: &str, pattern: &[u8]) {
    world.machines().iter().for_each(|machine| make_unreadable(machine, suffix, pattern));
    restart_all(world).await;
    restart_all(world).await;
    for machine in world.machines() {
        let files = machine.disk().files();
        assert!(files.iter().any(|(path, _)| path.to_string_lossy().ends_with(".damaged")));
        machine.disk().make_readable();
    }
    restart_all(world).await;
}

#[test]
fn nodes_take_back_their_logs_and_tables() {
    for count in [1, 3] {
        for (suffix, pattern) in [(".wal", &b"KONTWAL"[..]), ("tables.db", b"texts\x09")] {
            run(async |world| {
                let nodes = nodes(&world, count).await;
                fill(&nodes.running()).await;
                fail_for_two_starts(&world, suffix, pattern).await;
                assert_complete(&nodes.get(1).await).await;
            });
        }
    }
}

#[test]
fn a_host_takes_back_a_group_although_its_other_groups_have_moved_on() {
    run(async |world| {
        let hosts = hosts(&world, 1).await;
        let host = hosts.get(1).await;
        host.create(SHARD, [1], "").await.expect("created");
        add(host.root(), 2, 7).await;
        fill(&[open(&hosts, 1, SHARD).await]).await;
        fail_for_two_starts(&world, "tables.db", b"texts\x09").await;
        assert_complete(&open(&hosts, 1, SHARD).await).await;
        assert_eq!(sums(hosts.get(1).await.root()).await, [(2, 7)]);
    });
}

#[test]
fn an_outage_during_a_scrub_sets_nothing_aside() {
    run(async |world| {
        let nodes = nodes(&world, 1).await;
        let machine = &world.machine(1);
        fill(&nodes.running()).await;
        machine.stop().await;
        world.heal().await;
        machine.disk().fail_reads(0, u64::MAX);
        sleep(3 * SECOND).await;
        let end = machine.end().expect("it has stopped").to_string();
        assert!(end.contains("keep the files"), "{end}");
        faults::file(machine);
        machine.disk().forget_faults();
        restart_all(&world).await;
        assert_complete(&nodes.get(1).await).await;
    });
}
