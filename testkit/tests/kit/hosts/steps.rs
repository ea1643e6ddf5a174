//! A script refuses wrong steps with advice, and repeats exactly.

use std::panic::{AssertUnwindSafe, catch_unwind};

use kontiki_testkit::simulation::Outcome::{Executed, NotExecuted};
use kontiki_testkit::simulation::Refused::{Invalid, Stopped};
use kontiki_testkit::simulation::hosts::{Change, Hosts};

use crate::hosts::Command::Add;
use crate::hosts::{Counter, THREE, one_group, simulation, total};

#[test]
fn a_wrong_step_panics_with_advice() {
    type Step = fn(&mut Hosts<Counter>);
    let steps: [(Step, &str); 6] = [
        (|hosts| hosts.crash(4), "there is no host 4; use 1 to 3"),
        (|hosts| hosts.begin_change(1, Change::AddVoter(0)), "there is no host 0"),
        (|hosts| drop(hosts.create(0, 1, THREE)), "group 0 is the root"),
        (|hosts| hosts.perform("wipe N1"), "cannot perform `wipe N1` on hosts"),
        (|hosts| hosts.state(9, 1, |_| ()), "host 1 runs no replica of group 9"),
        (|hosts| _ = hosts.leader(9), "group 9 elects no leader"),
    ];
    for (step, advice) in steps {
        let panic = catch_unwind(AssertUnwindSafe(|| step(&mut simulation().start())));
        let text = kontiki_driver::describe(&*panic.expect_err("it panics"));
        assert!(text.contains(advice), "{text}");
    }
}

#[test]
fn a_call_needs_a_replica_and_a_change_a_member() {
    let (mut hosts, group) = one_group(simulation().hosts(4), THREE);
    assert_eq!(hosts.execute(group, 4, Add(1)), NotExecuted(Stopped));
    assert_eq!(hosts.read(group + 1, 1, total), NotExecuted(Stopped));
    let refused = |reason: &str| NotExecuted(Invalid(reason.into()));
    assert_eq!(hosts.move_replica(group, 1, 2), refused("host 2 has a member already"));
    assert_eq!(hosts.change(group, Change::Remove(4)), refused("host 4 has no member"));
}

#[test]
fn a_replica_returns_to_a_host_and_a_seed_repeats_the_run() {
    let run = |seed| {
        let (mut hosts, group) = one_group(simulation().hosts(4).seed(seed), THREE);
        for (count, (from, to)) in (1..).zip([(1, 4), (4, 1), (1, 4)]) {
            assert_eq!(hosts.move_replica(group, from, to), Executed(()));
            assert_eq!(hosts.execute(group, to, Add(1)), Executed(count));
        }
        let moved_at = hosts.now();
        hosts.assert_converged();
        assert_eq!(hosts.replicas(group), [2, 3, 4]);
        (moved_at, hosts.counts(4))
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn a_move_keeps_the_role_and_the_priority_and_can_be_repeated() {
    let (mut hosts, group) = one_group(simulation().hosts(5), THREE);
    assert_eq!(hosts.change(group, Change::AddLearner(4)), Executed(()));
    assert_eq!(hosts.move_replica(group, 4, 5), Executed(()));
    hosts.wait_for_sleep();
    assert_eq!(hosts.voters(group), THREE);
    for _ in 0..2 {
        assert_eq!(hosts.move_replica(group, 1, 4), Executed(()));
        hosts.wait_for_sleep();
        assert_eq!(hosts.current_leader(group), Some(4));
    }
}
