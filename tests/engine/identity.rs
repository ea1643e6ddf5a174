//! Groups with the default settings that meet each other, and founders that meet a group.

use kontiki::membership::{Change, NewMember};
use kontiki::{Builder, StartErrorKind, StopReason};
use tokio::time::{sleep, timeout};

use crate::kit::site::{Running, Site, stop};
use crate::kit::{ELECTION, LIMIT, eventually, id, simulate, world};

fn earlier(builder: Builder) -> Builder {
    builder.data_dir("/earlier")
}

async fn add_voter(site: &Site, member: &Running, number: u64) {
    let new = NewMember { id: id(number), address: site.new_address(number) };
    member.node.change_membership(Change::AddVoter(new).into()).await.expect("added");
}

async fn found_pair(site: &Site, numbers: [u64; 2]) -> [Running; 2] {
    let members = numbers.map(|number| (number, site.new_address(number)));
    let [one, other] = numbers.map(|number| site.node(number).members(members.clone()));
    [Running::start(one).await, Running::start(other).await]
}

async fn shows_conflicts(running: &Running, count: usize) {
    eventually("the conflicts show", || running.node.status().conflicts.len() == count).await;
    assert!(running.node.metrics().contains(&format!("\nkontiki_conflicts {count}\n")));
}

#[test]
fn a_leftover_neither_stops_the_members_nor_has_one_replaced() {
    simulate(async {
        let site = Site::new(3);
        stop(site.establish("earlier", earlier).await).await;
        let mut nodes = site.establish("ours", Builder::rejoin).await;
        stop(nodes.split_off(1)).await;
        let leftover = Running::start(earlier(site.founder(3))).await;
        nodes.push(Running::start(site.founder(2).rejoin()).await);

        sleep(5 * ELECTION).await;
        shows_conflicts(&leftover, 2).await;
        for running in &nodes {
            assert_eq!(running.read().await, ["ours"]);
            shows_conflicts(running, 1).await;
        }
        stop(vec![leftover]).await;
        assert_eq!(Running::start(site.founder(3)).await.read().await, ["ours"]);
        shows_conflicts(&nodes[0], 0).await;
    });
}

#[test]
fn a_stranger_that_has_removed_the_same_id_stops_no_member() {
    simulate(async {
        let site = Site::new(3);
        let theirs = site.establish("earlier", earlier).await;
        theirs[2].node.change_membership(Change::Remove(id(1)).into()).await.expect("removed");
        theirs[2].settle(2).await;
        stop(theirs).await;

        // Our member 3 never comes, so nobody knows its disk.
        let nodes = found_pair(&site, [1, 2]).await;
        nodes[0].add("ours").await;
        add_voter(&site, &nodes[0], 3).await;
        sleep(ELECTION).await;
        let stranger = Running::start(earlier(site.founder(3))).await;
        sleep(5 * ELECTION).await;
        assert_eq!(nodes[0].read().await, ["ours"]);
        assert_eq!(stranger.list.contents(), ["earlier"]);
        shows_conflicts(&nodes[0], 1).await;
    });
}

#[test]
fn a_new_member_joins_past_a_stranger() {
    simulate(async {
        let site = Site::new(3);
        stop(site.establish("earlier", earlier).await).await;
        let mut nodes = site.establish("ours", |it| it).await;
        stop(vec![nodes.remove(0)]).await;
        let _leftover = Running::start(earlier(site.founder(1))).await;
        add_voter(&site, &nodes[0], 4).await;
        assert_eq!(Running::start(site.node(4).join(&site.addresses)).await.read().await, ["ours"]);
    });
}

#[test]
fn a_member_that_was_removed_while_it_was_down_stops_on_the_word_of_one_other() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", |it| it).await;
        stop(nodes.split_off(2)).await;
        nodes[0].node.change_membership(Change::Remove(id(3)).into()).await.expect("removed");
        nodes[0].settle(2).await;
        stop(nodes.split_off(1)).await;
        let three = Running::start(site.founder(3)).await;
        assert_eq!(timeout(LIMIT, three.node.stopped()).await, Ok(StopReason::Removed));
    });
}

#[test]
fn a_longer_list_is_refused_until_the_node_is_added() {
    simulate(async {
        let nodes = Site::new(1).establish("a", |it| it).await;
        let site = Site::new(3);
        // The store derives other ids from other lists.
        let renumbered = site.node(2).members([(9, &site.addresses[0]), (2, &site.addresses[1])]);
        for builder in [site.founder(2), site.founder(2).cluster_id(7), renumbered] {
            let refused = builder.open().await.expect_err("a group exists");
            assert_eq!(refused.kind(), StartErrorKind::NotMember);
            assert!(refused.to_string().contains("change_membership"), "{refused}");
        }
        assert!(!site.has_directory(2));
        add_voter(&site, &nodes[0], 2).await;
        assert_eq!(Running::start(site.founder(2)).await.read().await, ["a"]);
    });
}

#[test]
fn founders_stop_if_a_member_with_a_group_starts_just_after_them() {
    simulate(async {
        stop(Site::new(1).establish("a", |it| it).await).await;
        let site = Site::new(3);
        let new = [Running::start(site.founder(2)).await, Running::start(site.founder(3)).await];
        sleep(ELECTION / 3).await;
        let one = Running::start(site.founder(1)).await;
        for running in new {
            let reason = timeout(LIMIT, running.node.stopped()).await.expect("stops");
            assert!(reason.to_string().contains("change_membership"), "{reason}");
        }
        add_voter(&site, &one, 2).await;
        assert_eq!(Running::start(site.founder(2)).await.read().await, ["a"]);
    });
}

#[test]
fn empty_founders_stop_when_a_later_member_calls_them() {
    simulate(async {
        let site = Site::new(3);
        let nodes = site.establish("a", |builder| builder).await;
        add_voter(&site, &nodes[0], 4).await;
        let four = Running::start(site.node(4).join(&site.addresses)).await;
        four.settle(4).await;
        stop(nodes).await;
        [1, 2].into_iter().for_each(|number| site.lose_disk(number));
        for running in
            [Running::start(site.founder(1)).await, Running::start(site.founder(2)).await]
        {
            let reason = timeout(LIMIT, running.node.stopped()).await.expect("stops");
            assert!(reason.to_string().contains("exists already, says node 4"), "{reason}");
        }
    });
}

#[test]
fn empty_volumes_found_no_group_beside_a_running_member() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", |it| it).await;
        stop(nodes.split_off(1)).await;
        for number in [2, 3] {
            let refused =
                site.founder(number).data_dir("/empty").open().await.expect_err("refused");
            assert_eq!(refused.kind(), StartErrorKind::DiskLost);
        }
    });
}

#[test]
fn groups_that_were_founded_apart_show_the_conflict_when_they_meet() {
    simulate(async {
        let first = Site::new(1).establish("first", |it| it).await;
        let site = Site::new(3);
        world().network().isolate(1);
        let second = found_pair(&site, [2, 3]).await;
        second[0].add("second").await;
        add_voter(&site, &second[0], 1).await;
        sleep(ELECTION).await;
        world().network().heal();
        shows_conflicts(&first[0], 2).await;
        shows_conflicts(&second[0], 1).await;
        assert_eq!(first[0].read().await, ["first"]);
    });
}
