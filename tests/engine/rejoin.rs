//! Members that come back with an empty directory, the same address and the same settings.

use kontiki::membership::{Change, ChangeSet, NewMember};
use kontiki::{Builder, StartErrorKind, StopReason};
use tokio::time::timeout;

use crate::kit::site::{Running, Site, stop};
use crate::kit::{LIMIT, eventually, id, simulate};

const STEP: u64 = 1 << 32;

/// Starts three founders, and stops the third after its disk was recorded. Returns the others.
async fn lose_third(site: &Site, with: impl Fn(Builder) -> Builder) -> Vec<Running> {
    let mut nodes = site.found(with).await;
    nodes[0].add("a").await;
    for running in &nodes {
        running.settle(3).await;
    }
    stop(nodes.split_off(2)).await;
    site.lose_disk(3);
    nodes
}

fn voters(running: &Running) -> Vec<u64> {
    running.node.status().members.membership.voters().map(|id| id.get()).collect()
}

#[test]
fn a_node_that_loses_its_disk_rejoins_by_itself_every_time() {
    simulate(async {
        let site = Site::new(3);
        let with = |builder: Builder| builder.rejoin().metadata(3, "zone=c");
        let mut nodes = lose_third(&site, with).await;
        let three = Running::start(with(site.founder(3))).await;
        three.settle(3).await;
        nodes[0].settle(3).await;
        nodes[1].settle(3).await;
        stop(vec![three]).await;
        site.lose_disk(3);

        let three = Running::start(with(site.founder(3)).listen(&site.addresses[2])).await;
        eventually("the third disk votes", || voters(&three) == [1, 2, 3 + 2 * STEP]).await;
        three.settle(3).await;
        let status = three.node.status();
        let own = status.members.membership.member(status.id).expect("a member");
        assert_eq!((&own.address, own.metadata.as_str()), (&site.addresses[2], "zone=c"));

        // The node keeps its id when it restarts, and is needed for a majority.
        stop(vec![three, nodes.remove(0)]).await;
        let three = Running::start(with(site.founder(3))).await;
        assert_eq!(three.read().await, ["a"]);
    });
}

#[test]
fn one_call_replaces_a_member_although_another_never_came() {
    simulate(async {
        let site = Site::new(3);
        let nodes = lose_third(&site, |builder| builder).await;
        let refused = site.founder(3).never_found().open().await.expect_err("its vote is lost");
        assert_eq!(refused.kind(), StartErrorKind::DiskLost, "{refused}");
        assert!(!site.has_directory(3));

        let absent = Change::AddVoter(NewMember { id: id(4), address: site.new_address(4) });
        let set =
            ChangeSet { changes: vec![absent, Change::Remove(id(1))], ..ChangeSet::default() };
        nodes[0].node.change_membership(set).await.expect("announced");
        for running in &nodes {
            assert_eq!(running.node.replace_member(id(3)).await, Ok(id(3 + STEP)));
        }
        nodes[0].read().await;
        let three = Running::start(site.founder(3).never_found()).await;
        assert_eq!(three.read().await, ["a"]);
        eventually("it votes", || voters(&three).contains(&(3 + STEP))).await;
    });
}

#[test]
fn a_node_that_founded_again_while_the_group_was_down_rejoins_at_its_next_start() {
    simulate(async {
        let site = Site::new(3);
        stop(lose_third(&site, Builder::rejoin).await).await;
        drop(site.founder(3).rejoin().open().await.expect("no member answers"));
        let nodes = site.found(Builder::rejoin).await;
        let reason = timeout(LIMIT, nodes[2].node.stopped()).await.expect("refused");
        assert!(matches!(reason, StopReason::WrongDisk(_) | StopReason::Removed), "{reason}");
        eventually("the member is replaced", || {
            let status = nodes[0].node.status();
            status.members.index <= status.applied
                && status.members.membership.member(id(3 + STEP)).is_some()
        })
        .await;
        let three = Running::start(site.founder(3).rejoin()).await;
        assert_eq!(three.read().await, ["a"]);
    });
}
