//! Replicas are created once, and never return after their removal.

use std::time::Duration;

use kontiki_core::{
    Append, Config, Entry, Envelope, GroupId, HostMessage, Index, Instant, LogPosition, Membership,
    Message, Payload, Term,
};
use kontiki_driver::host::Host;
use kontiki_testkit::internal::cluster::node;
use kontiki_testkit::simulation::Outcome::{Executed, NotExecuted, Pending};
use kontiki_testkit::simulation::Refused::Invalid;
use kontiki_testkit::simulation::hosts::{Change, HostLimits};

use crate::hosts::Command::Add;
use crate::hosts::{THREE, millis, one_group, secs, simulation, size, total};

#[test]
fn removed_replicas_form_no_second_majority() {
    for step in 0..size(6, 100) as u64 {
        let (mut hosts, group) = one_group(simulation().hosts(5).seed(step), &[1, 2, 3, 4, 5]);
        hosts.isolate(5);
        for host in [3, 4] {
            hosts.begin_change(group, Change::Remove(host));
            while !hosts.has_tombstone(group, host) {
                assert!(hosts.now() < secs(20), "host {host} keeps its replica");
                hosts.run_for(Duration::from_micros(100));
            }
            // The power fails while the tombstone is written, or soon after.
            hosts.run_for(Duration::from_micros(step % 6 * 500));
            hosts.cut_power(host);
            hosts.restart(host);
            hosts.run_for(secs(4));
        }
        hosts.heal();
        hosts.partition(&[1, 2], &[3, 4, 5]);
        hosts.run_for(secs(5));
        assert_eq!(hosts.replicas(group), [1, 2, 5]);
        assert_eq!((hosts.leader_seen_by(group, 5), hosts.term(group)), (None, 1));
        assert_eq!(hosts.execute(group, 1, Add(1)), Executed(1));
    }
}

#[test]
fn a_learner_that_missed_its_removal_is_deleted() {
    let (mut hosts, group) = one_group(simulation().hosts(4), THREE);
    assert_eq!(hosts.change(group, Change::AddLearner(4)), Executed(()));
    hosts.wait_for_sleep();
    hosts.isolate(4);
    assert_eq!(hosts.change(group, Change::Remove(4)), Executed(()));
    hosts.run_for(secs(25));
    assert!(hosts.log_bytes(4) > 0);

    hosts.heal();
    hosts.run_for(secs(4));
    hosts.cut_power(4);
    hosts.restart(4);
    assert_eq!(hosts.replicas(group), THREE);
    assert_eq!((hosts.has_tombstone(group, 4), hosts.log_bytes(4)), (true, 0));
}

#[test]
fn a_successor_receives_nothing_of_its_predecessor() {
    let (mut hosts, group) = one_group(simulation(), THREE);
    hosts.stall_disk(3);
    hosts.perform("hold N2>N3");
    for count in 1..=5 {
        assert_eq!(hosts.execute(group, 1, Add(1)), Executed(count));
    }
    assert_eq!(hosts.snapshot(group, 1), Executed(()));
    assert_eq!(hosts.change(group, Change::Remove(3)), Executed(()));
    assert_eq!(hosts.change(group, Change::AddVoter(3)), Executed(()));
    hosts.run_for(millis(500));
    assert!(hosts.has_tombstone(group, 3));
    assert_eq!(hosts.leader_seen_by(group, 3), Some(1), "the successor runs");

    hosts.repair();
    hosts.perform("repeat 100");
    hosts.assert_converged();
    assert_eq!((hosts.voters(group), hosts.state(group, 3, total)), (THREE.to_vec(), 5));
}

#[test]
fn creation_and_invitation_in_any_order_yield_one_replica() {
    for delay_us in [0, 500, 2000, 5000, 10_000, 1_000_000] {
        let mut hosts = simulation().start();
        hosts.run_for(millis(300));
        for host in [1, 2, 3, 1] {
            assert_eq!(hosts.begin_create(7, host, THREE), Pending);
            hosts.run_for(Duration::from_micros(delay_us));
        }
        hosts.wait_for_sleep();
        assert_eq!(hosts.execute(7, 3, Add(1)), Executed(1));
        assert_eq!(hosts.create(7, 3, &[3, 2, 1]), Executed(()));
        assert_eq!((hosts.term(7), hosts.read(7, 3, total)), (1, Executed(1)));
    }
}

#[test]
fn a_creation_that_conflicts_or_exceeds_the_limit_is_refused() {
    let mut limits = HostLimits::default();
    limits.groups = 2;
    let mut hosts = simulation().hosts(4).limits(limits).start();
    let refused = |reason: &str| NotExecuted(Invalid(reason.into()));
    assert_eq!(hosts.create(7, 1, THREE), Executed(()));
    let conflict = refused("group 7 was created with the founders [1, 2, 3]");
    assert_eq!(hosts.create(7, 2, &[2, 3, 4]), conflict);
    assert_eq!(hosts.create(7, 4, THREE), refused("host 4 is not a founder of group 7"));

    // Host 4 cannot know of the conflict, but its group never mixes with the first.
    assert_eq!(hosts.begin_create(7, 4, &[2, 3, 4]), Pending);
    assert_eq!(hosts.execute(7, 2, Add(1)), Executed(1));
    hosts.run_for(secs(5));
    assert_eq!((hosts.leader_seen_by(7, 4), hosts.term(7)), (None, 1));

    assert_eq!(hosts.create(8, 1, &[1]), Executed(()));
    assert_eq!(hosts.create(9, 1, &[1]), refused("host 1 has too many groups"));
    hosts.remove(8, 1);
    assert_eq!(hosts.create(8, 1, &[1]), refused("host 1 has removed group 8"));
    assert_eq!(hosts.create(9, 1, &[1]), Executed(()));
}

#[test]
fn votes_and_appends_for_unknown_groups_create_nothing() {
    let (now, term, last) = (Instant(0), Term(1), LogPosition::ZERO);
    let mut host = Host::new(Config::new(node(1)), HostLimits::default(), 1, now);
    host.set_hosts(now, &Membership::new([1, 2].map(node)).expect("hosts"));
    let before = format!("{host:?}");
    for group in (1..=100_000).map(GroupId) {
        let entries = Entry { index: Index(1), term, payload: Payload::Empty }.into();
        let message = match group.0 % 3 {
            0 => Message::PreVote { last },
            1 => Message::Vote { last, transfer: false },
            _ => Message::Append(Append { previous: last, entries, commit: Index::ZERO }),
        };
        let envelope = Envelope { from: node(2), to: node(1), term, message };
        host.receive(now, HostMessage::Raft { group, fingerprint: 1, envelope });
        assert_eq!(host.take_sends(now).len(), 1);
    }
    assert_eq!(format!("{host:?}"), before);
}
