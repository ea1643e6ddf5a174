//! Sleeping groups recover from faults without a request.

use kontiki_core::{
    Append, Config, Entry, Envelope, Event, Index, Instant, LogPosition, Membership, Message,
    Payload, Saved, Term, Ticket,
};
use kontiki_testkit::internal::cluster::node;
use kontiki_testkit::simulation::Outcome::{Executed, Pending};
use kontiki_testkit::simulation::hosts::{Change, Hosts};

use crate::hosts::Command::{Add, Later};
use crate::hosts::{
    Counter, THREE, TWO_TIMEOUTS, asleep, assert_idle, led_by_1, millis, one_group, secs,
    simulation, size, total, write_all,
};

#[test]
fn a_sleeping_voter_that_alone_can_win_is_elected() {
    let (mut hosts, group) = one_group(simulation(), THREE);
    hosts.partition(&[1], &[2]);
    assert_eq!(hosts.execute(group, 1, Add(1)), Executed(1));
    hosts.run_for(secs(3));
    assert_eq!(hosts.leader_seen_by(group, 3), Some(1));

    hosts.partition(&[1], &[3]);
    hosts.run_for(TWO_TIMEOUTS);
    assert_eq!(hosts.leader_seen_by(group, 2), Some(3));
    assert_eq!(hosts.leader_seen_by(group, 1), None, "the isolated leader has stepped down");
    hosts.assert_converged();
}

#[test]
fn a_sleeping_leader_polls_its_preferred_voter_again() {
    let (mut hosts, group) = one_group(simulation().hosts(5), &[1, 2, 3, 4, 5]);
    hosts.isolate(1);
    hosts.run_for(secs(10));
    let leader = hosts.leader(group);
    let others: Vec<_> = (2..=5).filter(|host| *host != leader).collect();
    hosts.heal();
    hosts.partition(&[1], &others);
    hosts.run_for(secs(30));
    hosts.wait_for_sleep();
    assert_eq!(hosts.current_leader(group), Some(leader), "host 1 reaches no majority");

    // The leader's host cannot see these links return.
    hosts.heal();
    hosts.run_for(secs(13));
    assert_eq!(hosts.current_leader(group), Some(1));
    assert!(hosts.is_asleep(group));
}

#[test]
#[ignore = "slow: simulates hundreds of groups"]
fn at_most_512_elections_are_open_at_once_and_the_others_follow() {
    let groups = led_by_1(THREE, 520);
    let mut hosts = asleep(simulation(), THREE, &groups);
    let begun = |hosts: &Hosts<Counter>| {
        groups.iter().filter(|group| hosts.leader_seen_by(**group, 2) != Some(1)).count()
    };
    hosts.run_for(TWO_TIMEOUTS); // The queue is more patient while new replicas may not vote.
    // No election can end, because no vote becomes durable.
    hosts.stall_disk(2);
    hosts.stall_disk(3);
    hosts.crash(1);
    while begun(&hosts) == 0 {
        assert!(hosts.now() < secs(60), "the crash is noticed");
        hosts.run_for(millis(10));
    }
    hosts.run_for(millis(350));
    assert_eq!(begun(&hosts), 512);
    hosts.run_for(millis(100));
    assert_eq!(begun(&hosts), 520, "the queue waits for four heartbeat intervals");

    hosts.repair_disk(2);
    hosts.repair_disk(3);
    hosts.wait_for_sleep();
    assert!(groups.iter().all(|group| matches!(hosts.current_leader(*group), Some(2 | 3))));
}

#[test]
fn all_groups_leave_a_host_whose_disk_hangs() {
    let groups = led_by_1(THREE, 10);
    let mut hosts = asleep(simulation(), THREE, &groups);
    hosts.stall_disk(1);
    hosts.begin(groups[0], 1, Add(1));
    hosts.run_for(secs(3) + TWO_TIMEOUTS);
    assert!(matches!(hosts.leader_seen_by(groups[0], 2), Some(2 | 3)), "the group that writes");
    hosts.run_for(secs(27));
    for group in groups {
        assert!(matches!(hosts.leader_seen_by(group, 2), Some(2 | 3)), "group {group}");
    }
    hosts.assert_converged();
}

#[test]
fn a_follower_drops_a_leader_that_has_stepped_down_on_a_live_host() {
    let groups = led_by_1(THREE, 3);
    let mut hosts = asleep(simulation(), THREE, &groups);
    hosts.partition(&[2], &[3]);
    assert_eq!(hosts.change(groups[0], Change::Transfer(3)), Executed(()));
    assert_eq!(hosts.leader_seen_by(groups[0], 2), Some(1));
    hosts.run_for(secs(1));
    assert_eq!(hosts.leader_seen_by(groups[0], 2), None);
    assert_undisturbed(&hosts, &groups[1..]);
    hosts.assert_converged();
}

#[test]
fn followers_replace_a_leader_that_has_stopped_on_a_live_host() {
    let groups = led_by_1(THREE, 3);
    let mut hosts = asleep(simulation(), THREE, &groups);
    hosts.stop_replica(groups[0], 1);
    hosts.run_for(TWO_TIMEOUTS);
    assert!(matches!(hosts.leader_seen_by(groups[0], 2), Some(2 | 3)));
    assert_undisturbed(&hosts, &groups[1..]);
    hosts.assert_converged();
}

#[track_caller]
fn assert_undisturbed(hosts: &Hosts<Counter>, groups: &[u64]) {
    for &group in groups {
        assert_eq!((hosts.term(group), hosts.leader_seen_by(group, 2)), (1, Some(1)));
        assert!(hosts.is_asleep(group));
    }
}

#[test]
fn a_leader_that_restarts_before_it_is_missed_is_replaced() {
    let (mut hosts, group) = one_group(simulation(), THREE);
    hosts.cut_power(1);
    hosts.restart(1);
    for _ in 0..20 {
        hosts.run_for(TWO_TIMEOUTS / 20);
        assert_eq!(hosts.live_hosts(2), [1, 3]);
    }
    assert_eq!(hosts.leader_seen_by(group, 1), Some(hosts.current_leader(group).expect("elected")));
    assert!(hosts.term(group) > 1);
    hosts.assert_converged();
}

#[test]
fn pulses_change_no_term_and_wake_no_group() {
    let groups = led_by_1(THREE, 2);
    let mut hosts = asleep(simulation(), THREE, &groups);
    for host in [2, 1, 3, 1] {
        assert_eq!(hosts.change(groups[1], Change::Transfer(host)), Executed(()));
        hosts.run_for(millis(200));
    }
    hosts.wait_for_sleep();
    let pulses = hosts.counts(1).pulses;
    assert_idle(&mut hosts, THREE);
    assert_eq!(hosts.counts(1).pulses - pulses, 2 * 50);
    for (group, term) in groups.into_iter().zip([1, 5]) {
        assert_eq!((hosts.current_leader(group), hosts.term(group)), (Some(1), term));
    }
}

#[test]
fn a_group_sleeps_only_after_its_operations_have_ended() {
    for (change, leaders, voters) in [
        (Change::Prefer(3), &[3][..], &[1, 2, 3][..]),
        (Change::Transfer(3), &[1], &[1, 2, 3]), // The leadership returns.
        (Change::AddVoter(4), &[1], &[1, 2, 3, 4]),
        (Change::Demote(1), &[2, 3], &[2, 3]),
        (Change::Move { from: 1, to: 4 }, &[2, 3, 4], &[2, 3, 4]),
    ] {
        let (mut hosts, group) = one_group(simulation().hosts(4), THREE);
        hosts.begin_change(group, change);
        assert!(hosts.wait_for_sleep() <= secs(3), "{change:?}");
        assert!(leaders.contains(&hosts.current_leader(group).expect("a leader")), "{change:?}");
        assert_eq!(hosts.voters(group), voters, "{change:?}");
    }
}

#[test]
fn a_single_voter_leads_before_it_sleeps() {
    let (mut hosts, group) = one_group(simulation(), &[1]);
    assert_eq!(hosts.execute(group, 1, Add(1)), Executed(1));
    hosts.restart(1);
    assert!(hosts.wait_for_sleep() <= millis(500));
    assert_eq!((hosts.current_leader(group), hosts.state(group, 1, total)), (Some(1), 1));
}

#[test]
fn a_follower_that_never_noticed_its_outage_catches_up() {
    for loses_entries in [true, false] {
        let (mut hosts, group) = one_group(simulation(), THREE);
        hosts.cut(3, 1);
        hosts.run_for(millis(650));
        assert_eq!(hosts.live_hosts(1), [2]);
        if loses_entries {
            hosts.cut(1, 3);
        }
        assert_eq!(hosts.execute(group, 1, Add(1)), Executed(1));
        hosts.run_for(millis(5));
        hosts.perform("heal N1>N3");
        hosts.run_for(millis(450));
        let turns = hosts.counts(1).turns;
        hosts.run_for(millis(110));
        assert_eq!(hosts.counts(1).turns, turns, "the leader sleeps");
        assert_eq!((hosts.live_hosts(3), hosts.state(group, 3, total)), (vec![1, 2], 0));

        hosts.heal();
        hosts.run_for(millis(500));
        assert_eq!(hosts.state(group, 3, total), 1);
    }
}

/// After a restart, a delayed append names the leader, but not its last commit index.
#[test]
fn a_follower_that_waits_for_a_commit_neither_sleeps_nor_trusts_pulses() {
    let members = Membership::new([1, 2, 3].map(node)).expect("voters");
    let (config, saved) = (Config::new(node(3)), Saved::first_start(members));
    let mut raft =
        kontiki_core::internal::restore_hosted(config, saved, 1, Instant(0)).expect("valid");
    let (term, mut effects) = (Term(1), Vec::new());
    let entries = Entry { index: Index(1), term, payload: Payload::Empty }.into();
    let append = Append { previous: LogPosition::ZERO, entries, commit: Index::ZERO };
    let envelope = Envelope { from: node(1), to: node(3), term, message: Message::Append(append) };
    raft.handle(Instant(0), Event::Receive(envelope), &mut effects);
    raft.handle(Instant(0), Event::Persisted(Ticket::ZERO.next()), &mut effects);

    let deadline = raft.deadline();
    raft.vouch(|_| Some(Instant(0) + secs(60)));
    assert_eq!((raft.leader(), raft.deadline()), (Some(node(1)), deadline));
    assert!(!raft.is_quiet(|_| true));
}

#[test]
fn groups_sleep_without_a_dead_host() {
    let groups: Vec<u64> = (1..=12).collect();
    let mut hosts = asleep(simulation(), THREE, &groups);
    hosts.crash(3);
    write_all(&mut hosts, &groups, 1, 1);
    assert!(hosts.wait_for_sleep() <= secs(1));
    assert_idle(&mut hosts, &[1, 2]);
    hosts.assert_converged();
}

#[test]
fn a_short_outage_concerns_only_the_groups_that_the_host_leads() {
    let groups: Vec<u64> = (1..=size(30, 10_000) as u64).collect();
    let mut hosts = asleep(simulation(), THREE, &groups);
    let lead = |hosts: &Hosts<Counter>, group| (hosts.current_leader(group), hosts.term(group));
    let before: Vec<_> = groups.iter().map(|group| lead(&hosts, *group)).collect();
    hosts.pause(3);
    hosts.run_for(secs(2));
    hosts.resume(3);
    hosts.run_for(secs(5));
    for (&group, (leader, term)) in groups.iter().zip(before) {
        assert!(hosts.is_asleep(group), "group {group}");
        assert_eq!(hosts.current_leader(group), leader, "group {group}");
        assert_eq!(hosts.term(group) == term, leader != Some(3), "group {group}");
    }
}

#[test]
fn a_leader_whose_whole_group_has_moved_steps_down_and_is_removed() {
    let (mut hosts, group) = one_group(simulation().hosts(5), THREE);
    hosts.pause(1);
    hosts.isolate(1);
    hosts.run_for(TWO_TIMEOUTS);
    assert_eq!(hosts.move_replica(group, 2, 4), Executed(()));
    assert_eq!(hosts.move_replica(group, 3, 5), Executed(()));
    assert_eq!(hosts.change(group, Change::Remove(1)), Executed(()));
    hosts.run_for(secs(6));
    hosts.heal();
    hosts.resume(1);
    hosts.run_for(secs(6));
    assert_eq!(hosts.replicas(group), [4, 5]);
}

#[test]
fn a_timer_fires_in_a_sleeping_group() {
    let (mut hosts, group) = one_group(simulation(), THREE);
    assert_eq!(hosts.execute(group, 2, Later(3)), Executed(0));
    hosts.run_for(secs(2));
    assert_eq!((hosts.is_asleep(group), hosts.state(group, 3, total)), (true, 0));
    hosts.run_for(secs(2));
    assert_eq!(hosts.state(group, 3, total), 1);
}

#[test]
fn a_restarted_voter_keeps_the_lease_of_its_leader() {
    for sleeps_before in [false, true] {
        let (mut hosts, group) = one_group(simulation().with_leases(), THREE);
        hosts.partition(&[1], &[2]);
        hosts.run_for(millis(1500));
        if sleeps_before {
            // The lease has expired in its sleep, so the isolated leader serves no read.
            hosts.isolate(1);
            hosts.restart(3);
            let call = hosts.begin(group, 2, Add(1));
            assert!(!matches!(hosts.read(group, 1, total), Executed(_)));
            assert_eq!(hosts.outcome(call), Executed(1));
        } else {
            assert_lease_is_kept(&mut hosts, group);
        }
    }
}

#[test]
fn a_voter_that_cannot_store_its_promise_gives_no_lease() {
    let (mut hosts, group) = led_through_a_stalled_host();
    hosts.isolate(1);
    assert!(!matches!(hosts.read(group, 1, total), Executed(_)));
}

/// A leader of an earlier release relies on every reply.
#[test]
fn an_invited_voter_keeps_the_lease_of_its_leader() {
    let (mut hosts, group) = led_through_a_stalled_host();
    assert_election_waits(&mut hosts, group, |_| {});
}

/// Returns a group whose leader hears only host 3, which has stored nothing of that group.
fn led_through_a_stalled_host() -> (Hosts<Counter>, u64) {
    let groups = led_by_1(THREE, 2);
    let mut hosts = simulation().with_leases().start();
    hosts.run_for(millis(300));
    // The creation on host 3 waits behind this one, and is lost.
    hosts.stall_disk(3);
    assert_eq!(hosts.begin_create(groups[0], 3, &[3]), Pending);
    hosts.run_for(millis(10));
    assert_eq!(hosts.create(groups[1], 1, THREE), Executed(()));
    assert!(hosts.now() < millis(1500), "the first election follows the leases at once");
    hosts.partition(&[1], &[2]);
    hosts.run_for(millis(1100));
    assert_eq!(hosts.read(groups[1], 1, total), Executed(0));
    (hosts, groups[1])
}

fn assert_lease_is_kept(hosts: &mut Hosts<Counter>, group: u64) {
    assert_election_waits(hosts, group, |hosts| {
        assert_eq!(hosts.read(group, 1, total), Executed(0), "the lease lasts");
    });
}

/// Host 1 renews its lease through host 3, which then restarts and hears only host 2.
fn assert_election_waits(
    hosts: &mut Hosts<Counter>,
    group: u64,
    meanwhile: impl Fn(&mut Hosts<Counter>),
) {
    assert_eq!(hosts.read(group, 1, total), Executed(0));
    hosts.isolate(1);
    hosts.cut_power(3);
    hosts.repair_disk(3);
    hosts.restart(3);
    let call = hosts.begin(group, 2, Add(1));
    for _ in 0..8 {
        hosts.perform("repeat 300"); // The old pre-votes of host 2 hasten its election.
        hosts.run_for(millis(100));
        meanwhile(hosts);
        assert_eq!(hosts.outcome(call), Pending);
    }
    assert_eq!(hosts.finish(call), Executed(1));
    assert!(!matches!(hosts.read(group, 1, total), Executed(_)));
}
