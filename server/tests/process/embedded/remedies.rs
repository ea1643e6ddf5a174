//! `kontiki app`, on nodes and on the groups of hosts.

use futures_util::future::try_join_all;
use kontiki::{App, Context, GroupId, Node};
use serde::{Deserialize, Serialize};

use super::group::{Group, Sum};
use crate::kit::until;

const ACCEPT: &str = "--accept-that-data-may-be-lost";

/// Each replica adds the amount at its own place in the command, so the replicas can diverge.
#[derive(Default, Serialize, Deserialize)]
struct Uneven<const PLACE: usize>(u64);

impl<const PLACE: usize> App for Uneven<PLACE> {
    type Command = [u64; 3];
    type Response = ();

    fn apply(&mut self, _: &Context, amounts: [u64; 3]) {
        self.0 += amounts[PLACE];
    }
}

type Replicas = (Node<Uneven<0>>, Node<Uneven<1>>, Node<Uneven<2>>);

async fn sums((one, two, three): &Replicas, expected: u64) {
    until("all replicas have the sum", async || {
        let sums =
            tokio::try_join!(one.read(|sum| sum.0), two.read(|sum| sum.0), three.read(|sum| sum.0));
        (sums == Ok((expected, expected, expected))).then_some(())
    })
    .await;
}

async fn diverged<A: App>(node: &Node<A>) {
    until("the replica has diverged", async || node.status().app?.divergence).await;
}

async fn force(group: &Group, flag: &str, replicas: Replicas) {
    let force = async |member| group.run(&["app", "force-state", member, flag, ACCEPT]).await;
    sums(&replicas, 0).await;
    force("1").await.failed(1, "no replica of group");
    // A replica repairs itself only once in ten minutes.
    replicas.0.execute([1, 1, 5]).await.expect("executed");
    sums(&replicas, 1).await;
    replicas.0.execute([1, 1, 5]).await.expect("executed");
    diverged(&replicas.2).await;
    until("node 1 serves", async || replicas.0.read(|_| ()).await.ok()).await;
    force("3").await.failed(1, "has not diverged");

    drop(replicas.0.execute([10, 20, 30]).await);
    tokio::join!(diverged(&replicas.0), diverged(&replicas.1));
    group.run(&["app", "force-state", "2", flag]).await.failed(2, ACCEPT);
    force("9").await.failed(1, "no endpoint answers as member 9");
    force("2").await.succeeded();
    sums(&replicas, 22).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_of_the_named_node_is_forced_unless_another_one_serves() {
    let group = Group::planned(3);
    let replicas = tokio::try_join!(
        group.founder(1).start(Uneven::default()),
        group.founder(2).start(Uneven::default()),
        group.founder(3).start(Uneven::default()),
    );
    group.run(&["app", "activate-version", "1", "--group=7"]).await.failed(1, "on hosts");
    force(&group, "--group=0", replicas.expect("start")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_remedies_reach_a_group_on_hosts() {
    let group = Group::planned(3);
    let start = |id| {
        group.founder(id).start_host((), move |group| match (group.kind(), id) {
            ("sum", _) => group.start(Sum::default()),
            (_, 1) => group.start(Uneven::<0>::default()),
            (_, 2) => group.start(Uneven::<1>::default()),
            _ => group.start(Uneven::<2>::default()),
        })
    };
    let hosts = try_join_all([1, 2, 3].map(start)).await.expect("start");
    let seven = GroupId(7);
    for host in &hosts {
        until("created", async || host.create(seven, [1, 2, 3], "uneven").await.ok()).await;
    }
    until("created", async || hosts[2].create(GroupId(8), [3], "sum").await.ok()).await;
    let activate =
        async |version, flag| group.run(&["app", "activate-version", version, flag]).await;
    activate("3", "--group=8").await.succeeded();
    activate("2", "--group=8").await.failed(1, "version 3 is active");
    activate("0", "--group=8").await.failed(2, "invalid value");
    activate("3", "--group=9").await.failed(1, "group 9");

    let replicas =
        tokio::try_join!(hosts[0].open(seven), hosts[1].open(seven), hosts[2].open(seven));
    force(&group, "--group=7", replicas.expect("open")).await;
}
