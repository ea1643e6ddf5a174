//! Adds, removes, moves and replaces members while clients write.

use std::time::{Duration, Instant};

use kontiki_server::proto::etcdserverpb::MemberRemoveRequest;
use kontiki_server::proto::etcdserverpb::cluster_client::ClusterClient;
use kontiki_server::proto::kontiki::member_change::Change;

use crate::kit::{Client, ClientError, Cluster, Load, Serve, add_voter, ports, set_address, until};
use crate::refusals::assert_refused;

const WRITERS: usize = 3;
/// Ids of the new members.
const FOURTH: u64 = 4444;
const FIFTH: u64 = 5555;

/// ```text
/// 1 2 3     add 4              ▶ 1 2 3 4   node 4 starts, catches up and votes
/// 1 2 3 4   remove the leader  ▶ three members, which elect a new leader
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn adds_a_member_and_removes_the_leader_under_load() {
    let mut cluster = Cluster::start().await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    load.wait_for_writes(100).await;
    let began = Instant::now();
    let [a, b, c] = cluster.ids().await;
    let serve = cluster.plan_joiner("n4");
    cluster.join(0, serve, FOURTH, &[]).await;
    cluster.voters(0, &[a, b, c, FOURTH]).await;
    println!("a fourth votes after {:?}", began.elapsed());
    load.wait_for_writes(50).await;

    let leader = cluster.leader_among(&[0, 1, 2, 3]).await;
    let (id, began) = (cluster.id(leader).await, Instant::now());
    // Send the request to another node, because the leader exits.
    let other = (leader + 1) % 4;
    cluster.client(other).change_with_retry(&[Change::Remove(id)]).await;
    let code = cluster.nodes[leader].wait_for_exit();
    assert_eq!(code, Some(3), "{}", cluster.nodes[leader].last_lines(5));
    println!("the leader was removed and ended after {:?}", began.elapsed());
    load.wait_for_writes(50).await;
    println!("the longest time without a write {:?}", load.longest_gap(began));
    let mut expected = vec![a, b, c, FOURTH];
    expected.retain(|member| *member != id);
    cluster.voters(other, &expected).await;

    cluster.assert_stored(&load.stop().await).await;
    // The remaining three members tolerate a failure.
    let leader = (0..4).find(|at| *at != leader && *at != other).expect("four nodes");
    cluster.nodes[leader].kill();
    cluster.client(other).put_with_retry("after", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn replaces_a_dead_member() {
    let mut cluster = Cluster::start().await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    load.wait_for_writes(100).await;
    let ids = cluster.ids().await;
    let leader = cluster.leader().await;
    let dead = (leader + 1) % 3;
    cluster.nodes[dead].kill();
    std::fs::remove_dir_all(&cluster.nodes[dead].serve.data_dir).expect("removed");

    let began = Instant::now();
    let serve = cluster.plan_joiner("n4");
    cluster.join(leader, serve, FOURTH, &[Change::Remove(ids[dead])]).await;
    let mut expected = vec![FOURTH];
    expected.extend(ids.iter().filter(|id| **id != ids[dead]));
    cluster.voters(leader, &expected).await;
    println!("replaced after {:?}; gap {:?}", began.elapsed(), load.longest_gap(began));
    load.wait_for_writes(50).await;

    cluster.assert_stored(&load.stop().await).await;
    // The new member counts towards the majority.
    cluster.nodes[leader].kill();
    cluster.client(3).put_with_retry("after", "1").await;
}

/// All members that it knows are gone, so it uses the addresses in `--initial-cluster`.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_member_rejoins_after_all_others_were_replaced() {
    let mut cluster = Cluster::start().await;
    let [a, b, c] = cluster.ids().await;
    cluster.client(0).put_with_retry("before", "1").await;
    cluster.nodes[2].kill();
    for (name, id, (old, old_id), via, voters) in
        [("n4", FOURTH, (0, a), 1, [b, c, FOURTH]), ("n5", FIFTH, (1, b), 3, [c, FOURTH, FIFTH])]
    {
        let serve = cluster.plan_joiner(name);
        cluster.join(via, serve, id, &[Change::Remove(old_id)]).await;
        cluster.voters(via, &voters).await;
        cluster.nodes[old].wait_for_exit();
    }
    cluster.client(3).put_with_retry("after", "1").await;

    let members = [2, 3, 4].map(|at| cluster.nodes[at].serve.as_member());
    let serve = &mut cluster.nodes[2].serve;
    serve.members = members.join(",");
    serve.extra_args.push("--initial-cluster-state=existing".to_owned());
    cluster.nodes[2].start();
    until("the node has received later writes", async || {
        cluster.client(2).get_local("after").await.ok().flatten()
    })
    .await;
}

/// Kills the leader or the new member at different times during a change.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn membership_changes_survive_kills() {
    let mut cluster = Cluster::start().await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    let [a, b, c] = cluster.ids().await;
    let serve = cluster.plan_joiner("n4");
    let mut id = FOURTH;
    for (round, delay_ms) in [0, 5, 10, 20, 40, 80, 160].into_iter().enumerate() {
        load.wait_for_writes(20).await;
        let leader = cluster.leader_among(&[0, 1, 2]).await;
        let via = (leader + 1) % 3;
        id += 1;
        let delay = Duration::from_millis(delay_ms);
        let new = Serve { data_dir: cluster.dir().join(format!("new{round}")), ..serve.clone() };
        cluster.join(via, new, id, &[]).await;
        tokio::time::sleep(delay).await;
        let victim = if round % 2 == 0 { leader } else { 3 };
        cluster.nodes[victim].kill();
        load.wait_for_writes(10).await;
        cluster.nodes[victim].start();
        cluster.voters(via, &[a, b, c, id]).await;

        cluster.client(via).change_with_retry(&[Change::Remove(id)]).await;
        tokio::time::sleep(delay).await;
        let leader = cluster.leader_among(&[0, 1, 2]).await;
        cluster.nodes[leader].kill();
        load.wait_for_writes(10).await;
        cluster.nodes[leader].start();
        cluster.voters((leader + 1) % 3, &[a, b, c]).await;
        let code = cluster.nodes[3].wait_for_exit();
        assert_eq!(code, Some(3), "{}", cluster.nodes[3].last_lines(5));
        cluster.nodes.pop();
    }
    cluster.assert_stored(&load.stop().await).await;
}

/// The node reports that it was removed. Its id cannot be added again.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_removed_while_down_exits_at_startup() {
    let mut cluster = Cluster::start_steady().await;
    let ids = cluster.ids().await;
    let leader = cluster.leader().await;
    let (gone, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.nodes[gone].kill();
    cluster.client(other).change_with_retry(&[Change::Remove(ids[gone])]).await;
    cluster.voters(leader, &[ids[leader], ids[other]]).await;
    let term = cluster.client(leader).inspect().await.expect("a response").term;

    // With the short election timeout, the removed node is the only one that may campaign.
    cluster.nodes[gone].serve.extra_args.clear();
    for _ in 0..2 {
        cluster.nodes[gone].start();
        assert_eq!(cluster.nodes[gone].wait_for_exit(), Some(3));
        let message = cluster.nodes[gone].last_lines(1);
        assert!(message.starts_with("error: ") && message.contains("removed"), "{message}");
    }
    let again = add_voter(ids[gone], cluster.nodes[gone].serve.peer_url());
    let fault = cluster.client(leader).change(&[again]).await.expect_err("the id was used before");
    assert!(matches!(&fault, ClientError::Refused(_)), "{fault}");
    let after = cluster.client(leader).inspect().await.expect("a response").term;
    assert_eq!(after, term, "the removed node caused an election");
}

/// Moves all nodes to other ports, one after the other.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn members_move_to_other_addresses() {
    let mut cluster = Cluster::start().await;
    let load = Load::start("load", &cluster.endpoints(), WRITERS);
    let ids = cluster.ids().await;
    let fresh = ports(3);
    for at in 0..3 {
        load.wait_for_writes(20).await;
        cluster.leader().await;
        cluster.nodes[at].stop();
        cluster.nodes[at].serve.peer_port = fresh[at];
        let url = cluster.nodes[at].serve.peer_url();
        cluster.client((at + 1) % 3).change_with_retry(&[set_address(ids[at], url)]).await;
        // `--initial-cluster` is unchanged, and has no effect on a node with a log.
        cluster.nodes[at].start();
        cluster.leader().await;
    }
    load.wait_for_writes(20).await;
    cluster.assert_stored(&load.stop().await).await;
    let urls: Vec<_> = cluster.nodes.iter().map(|node| node.serve.peer_url()).collect();
    let members = cluster.client(0).inspect().await.expect("a response").members;
    for member in members {
        assert!(urls.contains(&member.peer_urls[0]), "{member:?}");
    }
    // After a restart, the nodes find the new addresses in their data directories.
    cluster.kill_all();
    cluster.start_all();
    cluster.leader().await;
}

/// Covers a node that was not added, one with other peer URLs, and one that reaches no member.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn rejects_joins_with_wrong_settings() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let joiner = cluster.plan_joiner("n4");
    let url = joiner.peer_url();
    assert_refused(&joiner, 1, &[&url, "member add n4"]);

    let mut added = Serve { peer_port: ports(1)[0], ..joiner.clone() };
    added.members = format!("{},{}", cluster.nodes[0].serve.members, added.as_member());
    let new = add_voter(FOURTH, url);
    cluster.client(leader).change_with_retry(&[new]).await;
    assert_refused(&added, 1, &[&added.peer_url(), "member add"]);

    let nobody = Serve { peer_port: ports(1)[0], ..joiner.clone() };
    let members = format!("{},{}", nobody.as_member(), joiner.as_member());
    let nobody = Serve { members, ..joiner.clone() };
    assert_refused(&nobody, 2, &["initial-cluster"]);
    let dead = ports(1)[0];
    let members = format!("x=http://127.0.0.1:{dead},{}", joiner.as_member());
    let nobody = Serve { members, ..joiner.clone() };
    assert_refused(&nobody, 1, &["cannot join the cluster", "initial-cluster"]);
    let alone = Serve { members: joiner.as_member(), ..joiner.clone() };
    assert_refused(&alone, 2, &["no other member", "member add"]);
    assert!(!joiner.data_dir.join("raft").exists(), "a log was made");

    // With the URLs that were added, the node joins.
    let node = joiner.start();
    let [a, b, c] = cluster.ids().await;
    cluster.voters(leader, &[a, b, c, FOURTH]).await;
    assert_eq!(
        Client::new(node.serve.client_port).inspect().await.expect("a node").member_id,
        FOURTH
    );
}

/// A rejected request changes nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_invalid_membership_changes() {
    let cluster = Cluster::start_steady().await;
    let [a, b, c] = cluster.ids().await;
    let urls: Vec<_> = cluster.nodes.iter().map(|node| node.serve.peer_url()).collect();
    let mut client = cluster.client(0);
    let before = client.inspect().await.expect("a response").membership_index;
    for (changes, expected) in [
        (vec![Change::Remove(FOURTH)], "member not found"),
        (vec![add_voter(FOURTH, urls[1].clone())], "Peer URLs already exists"),
        (vec![add_voter(b, "http://127.0.0.1:1".into())], "already exist"),
        (vec![Change::Remove(a), Change::Remove(b), Change::Remove(c)], "re-configuration failed"),
        (vec![Change::Promote(a)], "can only promote a learner"),
    ] {
        let fault = client.change(&changes).await.expect_err("an invalid change");
        assert!(
            matches!(&fault, ClientError::Refused(status) if status.message().contains(expected)),
            "{changes:?}: {fault}"
        );
    }
    let fault = client.transfer(Some(FIFTH)).await.expect_err("the member does not exist");
    assert!(
        matches!(&fault, ClientError::Refused(status) if status.message().contains("bad leader")),
        "{fault}"
    );
    let after = client.inspect().await.expect("a response").membership_index;
    assert_eq!(after, before, "the membership has changed");
    until("the cluster accepts writes", async || cluster.client(1).put("key", "1").await.ok())
        .await;
}

/// The others close their connections to a member as soon as its removal is committed, so the
/// answer of the leader does not reach it.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_follower_that_removes_itself_reports_success() {
    let mut cluster = Cluster::start_steady().await;
    let leader = cluster.leader().await;
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);

    let id = cluster.id(first).await;
    let etcd = ClusterClient::connect(format!("http://{}", cluster.endpoint(first))).await;
    let removed = etcd.expect("connected").member_remove(MemberRemoveRequest { id }).await;
    let members = removed.expect("removed").into_inner().members;
    assert!(members.len() == 2 && members.iter().all(|member| member.id != id), "{members:?}");
    assert_eq!(cluster.nodes[first].wait_for_exit(), Some(3));

    // The leader commits the removal of the last follower without it.
    let id = cluster.id(second).await;
    cluster.client(second).change(&[Change::Remove(id)]).await.expect("removed");
    assert_eq!(cluster.nodes[second].wait_for_exit(), Some(3));
}
