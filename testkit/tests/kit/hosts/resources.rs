//! The groups of a host share its memory, its log and its time.

use kontiki_testkit::simulation::Outcome::{Executed, Pending};
use kontiki_testkit::simulation::hosts::HostLimits;

use crate::hosts::Command::{Add, Pad};
use crate::hosts::{THREE, asleep, led_by_1, millis, secs, simulation, size, total, write_all};

#[test]
fn a_slow_follower_stays_within_the_budget_of_its_host_and_catches_up() {
    const ENTRY_BYTES: usize = 10_000;
    let mut limits = HostLimits::default();
    limits.unsynced_bytes = 10 * ENTRY_BYTES;
    let groups = led_by_1(THREE, size(20, 1000));
    let mut hosts = asleep(simulation().limits(limits), THREE, &groups);
    hosts.perform("slow N3 900ms");
    for count in 1..=2 {
        for group in &groups {
            assert_eq!(hosts.execute(*group, 1, Pad("x".repeat(ENTRY_BYTES))), Executed(count));
        }
    }
    hosts.run_for(secs(2));
    hosts.assert_converged();
    assert!(groups.iter().all(|group| hosts.state(*group, 3, total) == 2));
    // The last append may exceed the budget.
    let used = hosts.counts(3).unsynced_bytes_max;
    assert!((10 * ENTRY_BYTES..13 * ENTRY_BYTES).contains(&used), "{used}");
}

#[test]
fn callers_wait_while_the_disk_of_the_leader_is_behind() {
    let mut limits = HostLimits::default();
    limits.unsynced_bytes = 25_000;
    let groups = led_by_1(THREE, 10);
    let mut hosts = asleep(simulation().limits(limits), THREE, &groups);
    write_all(&mut hosts, &groups, 1, 1);
    hosts.perform("slow N1 200ms");
    let calls: Vec<_> =
        groups.iter().map(|it| hosts.begin(*it, 1, Pad("x".repeat(10_000)))).collect();
    for call in calls {
        assert_eq!(hosts.finish(call), Executed(2));
    }
    let used = hosts.counts(1).unsynced_bytes_max;
    assert!((30_000..40_000).contains(&used), "{used}");
}

#[test]
fn the_largest_groups_shed_their_entries_when_the_log_is_too_large() {
    let mut limits = HostLimits::default();
    limits.log_bytes = 50_000;
    let groups: Vec<u64> = (1..=12).collect();
    let mut hosts = asleep(simulation().limits(limits), THREE, &groups);
    for group in &groups {
        assert_eq!(hosts.execute(*group, 1, Pad("x".repeat(10_000))), Executed(1));
    }
    hosts.wait_for_sleep();
    for &host in THREE {
        assert!(hosts.log_bytes(host) <= 50_000, "{}", hosts.log_bytes(host));
        hosts.restart(host);
    }
    hosts.assert_converged();
    assert!(groups.iter().all(|group| hosts.state(*group, 2, total) == 1));
}

#[test]
#[ignore = "slow: simulates many groups"]
fn pulses_stay_on_time_under_overload() {
    // One turn for each group takes twice the pause after which a host counts as lost.
    let count = size(1000, 10_000);
    let groups: Vec<u64> = (1..=count as u64).collect();
    let mut hosts = asleep(simulation().turn_time(secs(1) / count as u32), &[1], &groups);
    let calls: Vec<_> = groups.iter().map(|group| hosts.begin(*group, 1, Add(1))).collect();
    let began = hosts.now();
    while calls.iter().any(|call| hosts.outcome(*call) == Pending) {
        hosts.run_for(millis(50));
        assert_eq!((hosts.live_hosts(1), hosts.live_hosts(2)), (vec![2, 3], vec![1, 3]));
    }
    assert!(hosts.now() - began > secs(2), "the host was overloaded");
    assert!(calls.iter().all(|call| hosts.outcome(*call) == Executed(1)));
}

#[test]
fn leaderships_return_to_a_host_once_it_has_caught_up() {
    let groups = led_by_1(THREE, size(15, 1000));
    let mut hosts = asleep(simulation(), THREE, &groups);
    hosts.crash(1);
    write_all(&mut hosts, &groups, 2, 1);
    hosts.run_for(secs(3));
    let terms: Vec<u64> = groups.iter().map(|group| hosts.term(*group)).collect();

    hosts.stall_disk(1);
    hosts.restart(1);
    hosts.run_for(secs(1));
    assert_eq!(hosts.live_hosts(2), [1, 3]);
    let began = hosts.now();
    write_all(&mut hosts, &groups, 2, 2);
    assert!(hosts.now() - began < millis(500), "no transfer holds up the callers");
    hosts.run_for(secs(1));
    assert!(groups.iter().map(|group| hosts.term(*group)).eq(terms));

    hosts.repair_disk(1);
    assert!(hosts.wait_for_sleep() <= secs(15));
    assert!(groups.iter().all(|group| hosts.current_leader(*group) == Some(1)));
}

#[test]
fn small_groups_keep_their_entries_when_a_large_one_fills_the_log() {
    let mut limits = HostLimits::default();
    limits.log_bytes = 50_000;
    let mut hosts = asleep(simulation().limits(limits), THREE, &[1, 2]);
    assert_eq!(hosts.execute(1, 1, Pad("x".repeat(10_000))), Executed(1));
    assert_eq!(hosts.execute(2, 1, Pad("x".repeat(60_000))), Executed(1));
    hosts.run_for(secs(3));
    assert!((10_000..20_000).contains(&hosts.log_bytes(1)), "{}", hosts.log_bytes(1));
}
