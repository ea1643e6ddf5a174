//! No group and no peer takes all of what the groups of a host share.

use std::time::Duration;

use kontiki::host::{GroupStatus, HostLimits};
use kontiki::{Builder, GroupId, Host, Index};
use tokio::time::{sleep, timeout};

use super::{Root, Texts, found, open, start_group, stop, until};
use crate::kit::site::Site;
use crate::kit::{ELECTION, LIMIT, eventually, simulate};

#[test]
fn the_root_gives_up_its_entries_and_a_small_group_keeps_its_own() {
    simulate(async {
        let mut limits = HostLimits::default();
        limits.log_bytes = 100 << 10;
        let site = Site::new(1);
        let starting =
            site.founder(1).host_limits(limits).start_host(Texts::default(), start_group);
        let host = starting.await.expect("starts");
        host.create(GroupId(1), [1], "texts").await.expect("created");
        let small = host.open::<Texts>(GroupId(1)).await.expect("opens");
        sleep(ELECTION).await; // The root takes the snapshot of its founding.
        host.root().execute("x".repeat(200 << 10)).await.expect("executed");
        let large = host.root().status().committed;
        small.execute("a".into()).await.expect("executed");
        eventually("the root compacts its log", || host.root().status().base >= large).await;
        assert_eq!(small.status().snapshot, Index::ZERO);
        host.root().shutdown().await;
    });
}

/// Creates a group on one host, whose new members need a snapshot of this size.
async fn compacted(host: &Host<Root>, id: u64, group: u64, bytes: usize) {
    host.create(GroupId(group), [id], "texts").await.expect("created");
    let node = open(host, group).await;
    node.execute("x".repeat(bytes)).await.expect("executed");
    let covered = node.snapshot().await.expect("taken");
    eventually("the log is compacted", || node.status().base >= covered).await;
}

/// Moves a small group while two large ones take minutes from host 1 to host 2.
async fn move_beside_slow_transfers(from: u64, to: u64) {
    let tune = |it: Builder| it.log_retention(Duration::ZERO).snapshot_bytes_per_second(4000);
    let (_site, hosts) = found::<3>(tune).await;
    let source = &hosts[from as usize - 1];
    compacted(source, from, 3, 1).await;
    for group in [1, 2] {
        let one = hosts[0].clone();
        compacted(&one, 1, group, 500_000).await;
        tokio::spawn(async move { one.move_replica(GroupId(group), 1, 2).await });
    }
    let is_sending = |groups: &[GroupStatus]| {
        let mut peers = groups.iter().flat_map(|it| &it.status).flat_map(|it| &it.peers);
        peers.any(|peer| peer.snapshot.is_some_and(|it| it.sent_bytes > 4000))
    };
    until(&hosts[0], "a snapshot is sent", is_sending).await;
    assert_eq!(timeout(LIMIT, source.move_replica(GroupId(3), from, to)).await, Ok(Ok(())));
    stop(hosts).await;
}

#[test]
fn a_slow_receiver_does_not_delay_the_snapshots_of_another() {
    simulate(move_beside_slow_transfers(1, 3));
}

#[test]
fn a_slow_sender_does_not_delay_the_snapshots_of_another() {
    simulate(move_beside_slow_transfers(3, 2));
}
