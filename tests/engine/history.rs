//! A backup, an activation and a forced state do not shorten the history, and the log stays bounded.

use std::time::Duration;

use futures_util::future::join_all;
use kontiki::replay::{Replay, Source};
use kontiki::{App, Builder, Context, GroupId, Index, Node, Table, Tables};
use serde::{Deserialize, Serialize};

use crate::kit::site::Site;
use crate::kit::{eventually, simulate};

const LARGE: Table<u64, ()> = Table::new("large");

/// Version 2 doubles each amount, and release 3 has dropped the code of version 1.
#[derive(Default, Serialize, Deserialize)]
struct Sum<const RELEASE: u32> {
    total: u64,
    tables: Tables,
}

impl<const RELEASE: u32> App for Sum<RELEASE> {
    const VERSION: u32 = RELEASE;
    type Command = u64;
    type Response = ();

    fn apply(&mut self, context: &Context, amount: u64) {
        self.total += if RELEASE == 3 || context.version() > 1 { 2 * amount } else { amount };
        if amount >= 1000 {
            self.tables.insert(LARGE, amount, &());
        }
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

/// Starts a node whose entries expire at once.
async fn start<const RELEASE: u32>(builder: Builder) -> Node<Sum<RELEASE>> {
    let node = builder.log_retention(Duration::ZERO).start(Sum::default()).await.expect("starts");
    node.read(|_| ()).await.expect("founded");
    node
}

fn commands<const RELEASE: u32>(source: impl Into<Source>) -> Vec<u64> {
    let mut replay = Replay::open(source, Sum::<RELEASE>::default).expect("opens");
    std::iter::from_fn(|| Some(replay.next_command().expect("replayed")?.command)).collect()
}

/// Executes a command and a call, and waits for the snapshot that the call causes.
async fn add_and<A: App<Command = u64>, T, E: std::fmt::Debug>(
    node: &Node<A>,
    amount: u64,
    call: impl Future<Output = Result<T, E>>,
) {
    let before = node.status().snapshot;
    node.execute(amount).await.expect("executed");
    call.await.expect("succeeds");
    eventually("a snapshot", || node.status().snapshot > before).await;
}

async fn has_files(site: &Site, past: usize) {
    let count = |ending| {
        let names = site.path(1).read_dir().expect("a directory").flatten();
        names.filter(|file| file.file_name().to_string_lossy().ends_with(ending)).count()
    };
    eventually("old files are removed", || (count(".snap"), count(".past")) == (1, past)).await;
}

#[tokio::test]
async fn a_backup_an_activation_and_a_forced_state_keep_the_history() {
    let site = Site::new(1);
    let backup = site.path("backup");
    let node = start::<1>(site.founder(1)).await;
    add_and(&node, 1, node.backup(site.path("first"))).await;
    node.shutdown().await;
    let node = start::<2>(site.founder(1)).await;
    add_and(&node, 2, node.activate_version(2)).await;
    add_and(&node, 3, node.backup(&backup)).await;
    add_and(&node, 4, node.backup(&backup)).await;
    has_files(&site, 2).await;
    assert_eq!(commands::<2>(site.path(1)), [1, 2, 3, 4]);
    assert_eq!(commands::<3>(site.path(1)), [3, 4], "release 3 cannot repeat version 1");

    add_and(&node, 5, node.force_state()).await;
    add_and(&node, 6, node.backup(&backup)).await;
    node.shutdown().await;
    let node = start::<3>(site.founder(1)).await;
    assert_eq!(node.read(|sum| sum.total).await, Ok(39));
    assert_eq!(commands::<2>(site.path(1)), [1, 2, 3, 4, 5, 6]);
    let from_first = Source::new(site.path(1)).start_from(site.path("first"));
    assert_eq!(commands::<2>(from_first.clone()), [2, 3, 4, 5, 6]);

    add_and(&node, 7, node.backup(&backup)).await;
    // The call compacts the log even if the backup has left nothing new.
    drop(node.snapshot().await);
    has_files(&site, 0).await;
    let mut replay = Replay::open(site.path(1), Sum::<2>::default).expect("opens");
    for error in [
        replay.seek(Index(1)).expect_err("compacted"),
        replay.find(|_| true).expect_err("holds already"),
        Replay::open(from_first, Sum::<2>::default).expect_err("compacted"),
    ] {
        assert!(error.to_string().contains("Builder::log_retention"), "{error}");
    }
}

#[tokio::test]
async fn tables_and_hosted_groups_keep_their_history_too() {
    let site = Site::new(1);
    let node = start::<1>(site.founder(1)).await;
    add_and(&node, 1000, node.backup(site.path("first"))).await;
    add_and(&node, 1001, node.force_state()).await;
    add_and(&node, 1002, node.backup(site.path("second"))).await;
    assert_eq!(commands::<1>(site.path(1)), [1000, 1001, 1002]);

    let site = Site::new(1);
    let builder = site.founder(1).log_retention(Duration::ZERO);
    let host =
        builder.start_host((), |group| group.start(Sum::<1>::default())).await.expect("starts");
    host.create(GroupId(7), [1], "sum").await.expect("created");
    let node = host.open::<Sum<1>>(GroupId(7)).await.expect("opens");
    let source = || Source::new(site.path(1)).group(GroupId(7));
    add_and(&node, 1, node.force_state()).await;
    assert_eq!(commands::<1>(source()), [1]);
    add_and(&node, 2, node.snapshot()).await;
    add_and(&node, 3, node.backup(site.path("backup"))).await;
    host.shutdown().await;
    assert_eq!(commands::<1>(source()), [3]);
}

#[tokio::test]
async fn frequent_backups_do_not_let_the_log_grow() {
    let site = Site::new(1);
    let node = start::<1>(site.founder(1).snapshot_entries(10)).await;
    for _ in 0..40 {
        add_and(&node, 1, node.backup(site.path("backup"))).await;
    }
    let status = node.status();
    assert!(status.last.0 - status.base.0 < 20, "{status:?}");
}

#[tokio::test]
async fn a_backup_keeps_a_history_beyond_the_retained_bytes_until_a_restart() {
    let site = Site::new(1);
    let builder = || site.founder(1).log_retention_bytes(500);
    let node = start::<1>(builder()).await;
    for amount in 1..=20 {
        add_and(&node, amount, node.backup(site.path("backup"))).await;
    }
    assert_eq!(commands::<1>(site.path(1)), Vec::from_iter(1..=20));
    node.shutdown().await;

    // Otherwise the log of a node that restarts after each backup would grow for ever.
    let node = start::<1>(builder()).await;
    add_and(&node, 21, node.backup(site.path("backup"))).await;
    node.shutdown().await; // The status shows the snapshot before the log on disk has it.
    assert_eq!(commands::<1>(site.path(1)), [21]);
}

#[test]
fn a_member_that_has_missed_an_activation_executes_no_entry_before_it() {
    simulate(async {
        let site = Site::new(3);
        let old = join_all([1, 2, 3].map(|id| start::<1>(site.founder(id)))).await;
        join_all(old.iter().map(Node::shutdown)).await;
        let nodes = join_all([1, 2, 3].map(|id| start::<2>(site.founder(id)))).await;
        tokio::time::sleep(Duration::from_secs(10)).await; // All report their versions.
        nodes[2].shutdown().await;
        add_and(&nodes[0], 1, nodes[0].activate_version(2)).await;
        tokio::time::sleep(Duration::from_secs(10)).await;

        let late = start::<3>(site.founder(3)).await;
        assert_eq!(late.read(|sum| sum.total).await, Ok(1));
        assert_eq!(late.status().app.expect("an app").repairs, 0);
        assert!(nodes[0].status().base < late.status().base, "the others keep their history");
    });
}
