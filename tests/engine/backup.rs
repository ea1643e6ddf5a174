//! Backups, groups that are restored from them, and the recovery from one surviving directory.

use std::path::Path;
use std::sync::atomic::Ordering;

use kontiki::kontiki_storage::{Backup, TERM_JUMP_MIN};
use kontiki::membership::{Change, NewMember};
use kontiki::{BackupError, Builder, StopReason};
use tokio::time::timeout;

use crate::kit::journals::{Journal, note};
use crate::kit::site::{Running, Site, stop};
use crate::kit::{HEARTBEAT, LIMIT, List, free_address, id, simulate, world};

/// Writes a backup of a single node that has applied `texts`.
async fn backup_of(texts: &[&'static str], file: &Path) {
    let site = Site::new(1);
    let one = Running::start(site.founder(1)).await;
    for text in texts {
        one.add(text).await;
    }
    one.node.backup(file).await.expect("written");
    stop(vec![one]).await;
}

async fn cluster_id(builder: Builder) -> u64 {
    builder.open().await.expect("opens").cluster_id()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_restored_from_the_backup_of_a_follower_and_grows() {
    let site = Site::new(3);
    let file = site.path("backup");
    let old = site.found(|it| it.cluster_id(7)).await;
    let leader = old[0].node.leader().await.expect("running").get() as usize - 1;
    old[leader].add("a").await;
    let backup = old[(leader + 1) % 3].node.backup(&file).await.expect("written");
    assert_eq!(Backup::verify(&file).expect("intact"), backup);
    old[leader].add("after the backup").await;
    let old_term = old[leader].term();
    stop(old).await;
    (1..=3).for_each(|number| site.lose_disk(number));

    let new = site.found(|it| it.cluster_id(7).found_from_backup(&file)).await;
    new[0].add("b").await;
    assert_eq!(new[2].read().await, ["a", "b"]);
    assert!(new[2].term() >= old_term + TERM_JUMP_MIN);

    let member = NewMember { id: id(4), address: free_address() };
    new[0].node.change_membership(Change::AddLearner(member).into()).await.expect("added");
    let four = Running::start(site.node(4).cluster_id(7).join(&site.addresses)).await;
    assert_eq!(four.read().await, ["a", "b"]);
    stop(new).await;

    std::fs::remove_file(&file).expect("removed");
    let again = site.found(|it| it.cluster_id(7).found_from_backup(&file)).await;
    assert_eq!(again[1].read().await, ["a", "b"], "an existing log takes precedence");
}

#[test]
fn a_durable_state_machine_is_backed_up_although_its_first_snapshots_fail() {
    simulate(async {
        let site = Site::new(1);
        let durable = || {
            let list = List::default();
            list.survives.store(true, Ordering::SeqCst);
            list
        };
        let one = Running::start_with(site.founder(1), durable()).await;
        for text in ["a", "b"] {
            one.add(text).await;
            one.node.snapshot().await.expect("the log is compacted");
            one.list.failing_snapshots.store(3, Ordering::SeqCst);
            one.node.backup(site.path("backup")).await.expect("written");
        }
        let failed = one.node.backup(site.path("absent/backup")).await;
        assert!(matches!(failed, Err(BackupError::File(_))), "{failed:?}");
        stop(vec![one]).await;
        site.lose_disk(1);
        let one =
            Running::start_with(site.founder(1).found_from_backup(site.path("backup")), durable())
                .await;
        assert_eq!(one.read().await, ["a", "b"]);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_majority_writes_no_backup() {
    let site = Site::new(3);
    let one = Running::start(site.founder(1).call_timeout(HEARTBEAT)).await;
    let refused = one.node.backup(site.path("backup")).await;
    assert!(matches!(refused, Err(BackupError::Read(_))), "{refused:?}");
    assert!(!site.path("backup").exists());
}

#[test]
fn the_token_of_an_app_grows_with_each_restore_of_one_backup() {
    simulate(async {
        let site = Site::new(1);
        let file = site.path("backup");
        let mut node = site.founder(1).start(Journal::default()).await.expect("starts");
        node.execute(note("a")).await.expect("executed");
        node.backup(&file).await.expect("written");
        for _ in 0..2 {
            let before = node.fencing_token().expect("leads");
            node.shutdown().await;
            site.lose_disk(1);
            node = site
                .founder(1)
                .found_from_backup(&file)
                .start(Journal::default())
                .await
                .expect("starts");
            assert_eq!(node.execute(note("b")).await.expect("executed").0, 2);
            assert!(node.fencing_token().expect("leads") > before);
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_founders_with_the_same_backup_share_a_cluster_id() {
    let site = Site::new(5);
    let (first, second) = (site.path("first"), site.path("second"));
    backup_of(&["a"], &first).await;
    backup_of(&["b"], &second).await;
    let (one, two, other_backup, no_backup, other_id) = tokio::join!(
        cluster_id(site.founder(1).found_from_backup(&first)),
        cluster_id(site.founder(2).found_from_backup(&first)),
        cluster_id(site.founder(3).found_from_backup(&second)),
        cluster_id(site.founder(4)),
        cluster_id(site.founder(5).found_from_backup(&first).cluster_id(7)),
    );
    assert_eq!(one, two);
    assert!(![other_backup, no_backup, other_id].contains(&one));
    assert_ne!(other_id, 7, "the old group has the given id");
    let refused = site.founder(5).cluster_id(8).open().await;
    assert!(
        refused.as_ref().is_err_and(|error| error.kind() == kontiki::StartErrorKind::WrongOwner),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: simulates several clusters"]
async fn two_restores_of_one_backup_do_not_mix() {
    let site = Site::new(2);
    let file = site.path("backup");
    backup_of(&["a"], &file).await;
    let first = site.found(|it| it.found_from_backup(&file)).await;
    first[0].add("only in the first").await;
    first[1].settle(2).await;
    stop(first).await;
    site.lose_disk(1);

    let mixed = site.found(|it| it.found_from_backup(&file)).await;
    let reason = timeout(LIMIT, mixed[0].node.stopped()).await.expect("refused");
    assert!(matches!(reason, StopReason::WrongDisk(_)), "{reason}");
    assert!(mixed[0].list.contents().len() <= 1);
}

#[test]
fn one_survivor_recovers_its_group_once() {
    simulate(async {
        let site = Site::new(3);
        let old = site.found(|it| it).await;
        old[0].add("a").await;
        let old_term = old[0].term();
        stop(old).await;

        let other = site.founder(2).recover(1, 0).open().await.expect_err("not the survivor");
        assert!(other.to_string().contains("belongs to the lost group"), "{other}");
        let wrong = site.founder(1).recover(1, 9).open().await.expect_err("another group");
        assert!(wrong.to_string().contains("belongs to node 1 of cluster 0"), "{wrong}");
        let empty = site.node(9).recover(9, 0).open().await.expect_err("no log");
        assert!(empty.to_string().contains("contains no log"), "{empty}");

        let one = Running::start(site.founder(1).recover(1, 0)).await;
        assert_eq!(one.read().await, ["a"]);
        assert!(one.term() >= old_term + TERM_JUMP_MIN);
        let member = NewMember { id: id(4), address: site.new_address(4) };
        one.node.change_membership(Change::AddVoter(member).into()).await.expect("added");
        let four = Running::start(site.node(4).recover(1, 0).join(&site.addresses[..1])).await;
        one.settle(2).await;
        stop(vec![one]).await;

        let one = Running::start(site.founder(1).recover(1, 0)).await;
        assert_eq!(one.node.status().members.membership.voters().len(), 2, "recovered again");
        assert_eq!(four.read().await, ["a"]);
    });
}

#[test]
fn a_backup_from_which_the_group_does_not_descend_is_reported() {
    simulate(async {
        let site = Site::new(2);
        let [early, late, newest] = ["early", "late", "newest"].map(|name| site.path(name));
        let warnings =
            || world().timeline().iter().filter(|line| line.contains("was not restored")).count();
        let reports = async |file: &Path| {
            let before = warnings();
            let nodes = site.found(|builder| builder.cluster_id(7).found_from_backup(file)).await;
            nodes[0].add("next").await;
            let reported = nodes.iter().filter_map(|running| running.node.status().ignored_backup);
            let count = reported.inspect(|reported| assert_eq!(reported, file)).count();
            assert_eq!(warnings() - before, count);
            (count, nodes)
        };
        let back_up = async |nodes: &[Running], file: &Path| {
            nodes[0].add("next").await;
            nodes[0].node.backup(file).await.expect("written");
            site.share(1, file);
        };
        let nodes = site.establish("a", |builder| builder.cluster_id(7)).await;
        back_up(&nodes, &early).await;
        back_up(&nodes, &late).await;
        stop(nodes).await;
        let (count, nodes) = reports(&early).await;
        assert_eq!(count, 2, "the group was never restored");
        stop(nodes).await;

        (1..=2).for_each(|number| site.lose_disk(number));
        let (count, nodes) = reports(&early).await;
        assert_eq!(count, 0);
        back_up(&nodes, &newest).await;
        // The term of the group no longer shows that it has produced this backup.
        nodes[0].node.transfer_leadership(None).await.expect("transferred");
        let member = NewMember { id: id(3), address: site.new_address(3) };
        nodes[0].node.change_membership(Change::AddLearner(member).into()).await.expect("added");
        let disk = |number| site.machine(number).expect("simulated").disk();
        for (file, bytes) in
            disk(1).files().iter().filter(|file| [&early, &newest].contains(&&file.0))
        {
            disk(3).put_file(file, bytes);
        }
        for (file, is_reported) in [(&early, false), (&early, false), (&newest, true)] {
            let joining = site.node(3).cluster_id(7).join(&site.addresses).found_from_backup(file);
            let learner = Running::start(joining).await;
            learner.read().await;
            assert_eq!(learner.node.status().ignored_backup.is_some(), is_reported, "{file:?}");
            stop(vec![learner]).await;
        }
        stop(nodes).await;
        for (file, expected) in [(&early, 0), (&late, 2), (&newest, 2), (&site.path("deleted"), 0)]
        {
            let (count, nodes) = reports(file).await;
            assert_eq!(count, expected, "{file:?}");
            stop(nodes).await;
        }
        let timeline = world().timeline();
        let unread = timeline.iter().filter(|line| line.contains("in the settings cannot be read"));
        assert_eq!(unread.inspect(|line| assert!(line.contains("deleted"), "{line}")).count(), 2);
    });
}

#[test]
fn an_empty_node_rejoins_without_its_backup_and_claims_no_data() {
    simulate(async {
        let site = Site::new(3);
        let file = site.path("backup");
        let old = site.establish("a", Builder::rejoin).await;
        old[0].node.backup(&file).await.expect("saved");
        site.share(1, &file);
        stop(old).await;
        (1..=3).for_each(|number| site.lose_disk(number));
        let mut nodes =
            site.establish("b", |builder| builder.rejoin().found_from_backup(&file)).await;

        stop(nodes.split_off(2)).await;
        site.lose_disk(3);
        let deleted = site.path("deleted");
        let three = Running::start(site.founder(3).rejoin().found_from_backup(deleted)).await;
        assert_eq!(three.read().await, ["a", "b"]);
        let timeline = world().timeline();
        let warning = timeline.iter().find(|line| line.contains("in the settings cannot be read"));
        let warning = warning.expect("a warning");
        assert!(warning.contains("the group of this node exists"), "{warning}");
    });
}
