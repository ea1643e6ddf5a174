//! The price and the gain of early elections: how often a working leader is replaced, and how soon a
//! failed one is. `--nocapture` shows the figures.

use std::time::Duration;

use kontiki_testkit::internal::cluster::{Conditions, CoreCluster, Options, Wake, failovers};

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns groups with a leader, one for each seed.
fn groups(nodes: u64) -> impl Iterator<Item = (u64, CoreCluster)> {
    (0..crate::number("KONTIKI_SEEDS").unwrap_or(3)).map(move |seed| {
        let mut cluster = CoreCluster::new(Options { nodes, seed, ..Options::default() });
        cluster.run_for(Duration::from_secs(10));
        (seed, cluster)
    })
}

/// Disturbs groups of three a hundred times, with three seconds in between. Returns the most
/// disturbances that have caused an election in one group.
fn elections_max(name: &str, disturb: impl Fn(&mut CoreCluster)) -> u64 {
    let (mut total, mut most, mut hours) = (0, 0, 0.0);
    for (_, mut cluster) in groups(3) {
        let (mut elections, began) = (0, cluster.clock());
        for _ in 0..100 {
            let term = cluster.term();
            disturb(&mut cluster);
            cluster.run_for(Duration::from_secs(3));
            elections += u64::from(cluster.term() > term);
        }
        (total, most) = (total + elections, most.max(elections));
        hours += cluster.clock().since(began).as_secs_f64() / 3600.0;
    }
    println!("{name}: {total} elections in {hours:.1} hours, at most {most} in a group");
    most
}

fn pause_leader(cluster: &mut CoreCluster, time: Duration) {
    let leader = cluster.leader().expect("a leader");
    cluster.pause(leader);
    cluster.run_for(time);
    cluster.resume(leader, Wake::TimerFirst);
}

#[test]
fn lost_and_late_messages_depose_no_leader() {
    for (lost, latency_ms) in [(50, 1), (200, 1), (0, 300), (100, 150)] {
        let latency = (millis(1), millis(latency_ms));
        let conditions = Conditions { lost, latency, ..Conditions::default() };
        let name = format!("{} % lost, up to {latency_ms} ms late", lost / 10);
        let worsen = |cluster: &mut CoreCluster| cluster.set_conditions(conditions.clone());
        assert_eq!(elections_max(&name, worsen), 0, "{name}");
    }
}

#[test]
fn a_paused_follower_deposes_no_leader() {
    let pause_follower = |cluster: &mut CoreCluster| {
        let follower = cluster.ids().into_iter().find(|&id| Some(id) != cluster.leader());
        let follower = follower.expect("three nodes");
        cluster.pause(follower);
        cluster.run_for(millis(3000));
        cluster.resume(follower, Wake::TimerFirst);
    };
    assert_eq!(elections_max("a follower pauses for 3 s", pause_follower), 0);
}

#[test]
fn short_pauses_depose_no_leader() {
    let pause = |cluster: &mut CoreCluster| pause_leader(cluster, millis(350));
    assert_eq!(elections_max("the leader pauses for 350 ms", pause), 0);
}

/// The first long pause cannot be told from a failure.
#[test]
fn repeated_long_pauses_depose_only_the_first_leader() {
    let pause = |cluster: &mut CoreCluster| pause_leader(cluster, millis(700));
    assert_eq!(elections_max("the leader pauses for 700 ms", pause), 1);
}

#[test]
fn a_killed_leader_is_replaced_within_a_heartbeat_interval() {
    let mut longest = Duration::ZERO;
    for (seed, mut cluster) in [3, 5, 7].into_iter().flat_map(groups) {
        let leader = cluster.leader().expect("a leader");
        cluster.crash(leader, 0);
        cluster.run_for(millis(2)); // The followers fail to connect.
        for follower in cluster.ids().into_iter().filter(|&id| id != leader) {
            cluster.report_gone(follower, leader);
        }
        let took = cluster.run_until(millis(98), |cluster| cluster.leader().is_some());
        longest = longest.max(took.unwrap_or_else(|| panic!("seed {seed}: no leader")));
    }
    println!("the slowest election after a kill took {longest:?}");
}

#[test]
fn a_dead_leader_is_replaced_within_an_election_timeout() {
    let times = crate::run_seeds("a_dead_leader", 200, failovers::replace_leader);
    println!("the slowest failover took {:?}", times.iter().max().expect("a seed"));
}
