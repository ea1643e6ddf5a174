//! Syncs that take longer than an election timeout.

use std::time::Duration;

use kontiki_core::{Change, ChangeSet};
use kontiki_testkit::cores::Cores;
use kontiki_testkit::internal::cluster::{Conditions, node};

use crate::story;

story! { an_election_waits_for_the_syncs_of_its_votes, r#"
    nodes 3
    crash N3
    stall-disk N1 N2
    campaign N1
    > N1 is pre-candidate t0
    run 5s
    > N1 is candidate t1
    > N2 is pre-candidate t0
    sync-disk N1
    run 5s
    > N2 is follower t1
    > N1 is pre-candidate t1
    sync-disk N2
    deliver
    > N1 is leader t1
"# }

story! { a_slow_voter_holds_the_next_election_back_and_its_late_vote_counts, r#"
    nodes 3
    crash N3
    stall-disk N2
    campaign N1
    > N1 is pre-candidate t0
    run 2900ms
    > N1 is candidate t1
    > N1 is pre-candidate t1
    sync-disk N2
    deliver
    > N1 is leader t1
"# }

story! { a_stall_that_has_ended_delays_no_election, r#"
    nodes 3
    crash N3
    stall-disk N2
    campaign N1
    > N1 is pre-candidate t0
    run 9s
    > N1 is candidate t1
    > N1 is pre-candidate t1
    crash N1
    resume-disk N2
    restart N1
    run 3s
    > N2 is pre-candidate t1
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
"# }

story! { a_candidate_backs_off_after_several_elections, r#"
    nodes 3 pre_vote=off
    crash N2
    crash N3
    run 30s
    > N1 is candidate t1
    > N1 is candidate t2
    > N1 is candidate t3
    > N1 is candidate t4
    > N1 is candidate t5
    > N1 is candidate t6
    > N1 is candidate t7
    > N1 is candidate t8
    > N1 is candidate t9
"# }

story! { a_leader_stays_while_all_disks_are_slow, r#"
    nodes 3
    elect N1
    stall-disk N1 N2 N3
    propose N1 x
    run 4s
    # The followers finish first, but are not much faster.
    resume-disk N2 N3
    run 4s
    resume-disk N1
    > N1: x committed at 2
"# }

#[test]
fn the_acknowledgement_of_a_repeated_append_makes_no_slow_disk_seem_fast() {
    let mut cores = Cores::new(3);
    cores.time_out(1);
    for kind in ["pre-vote", "pre-vote-reply", "vote", "vote-reply"] {
        cores.deliver(kind);
    }
    (1..=3).for_each(|node| cores.hold_writes(node));
    // The probes carry x. After the first acknowledgement, the leader sends x again.
    cores.propose(1, "x");
    cores.run_for(Duration::from_millis(2500));
    cores.release_writes(2);
    cores.release_writes(3);
    cores.run_for(Duration::from_secs(2));
    assert!(cores.raft(1).is_stalled());
    assert_eq!(cores.leader(), Some(1));
}

story! { a_leader_with_a_stuck_disk_gives_way_to_slow_followers, r#"
    nodes 3
    elect N1
    stall-disk N1 N2 N3
    propose N1 x
    run 10s
    resume-disk N2 N3
    run 19s
    run 2100ms
    > N1 is follower t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1: x unknown
"# }

story! { a_leader_stays_if_the_majority_needs_its_slow_disk, r#"
    nodes 3
    elect N1
    crash N3
    stall-disk N1
    propose N1 x
    run 8s
    resume-disk N1
    > N1: x committed at 2
"# }

story! { a_rejection_does_not_overtake_an_acknowledgement, r#"
    # N2 syncs a, misses b, and rejects c and d. Its sync ends between the two rejections.
    nodes 3
    elect N1
    run 150ms
    partition N3
    stall-disk N2
    propose N1 a
    deliver
    propose N1 b
    drop append N1>N2
    propose N1 c
    propose N1 d
    deliver 1 append N1>N2
    resume-disk N2
    deliver 1 append N1>N2
    deliver append-reply
    > N1: a committed at 2
    # The missing entries are sent once.
    messages append N1>N2
    > N1>N2 t1 append after 2:t1, 3 entries, commit 2
"# }

#[test]
fn a_membership_change_succeeds_while_all_disks_are_slow() {
    let mut cores = Cores::new(3);
    cores.elect(1);
    let sync = (Duration::from_secs(4), Duration::from_secs(6));
    cores.cluster().set_conditions(Conditions { sync, ..Conditions::default() });
    // The timeouts adapt to these writes.
    for command in ["a", "b", "c"] {
        cores.propose(1, command);
        cores.run_for(Duration::from_secs(7));
    }
    let changes = vec![Change::Remove(node(3))];
    cores.cluster().change(node(1), ChangeSet { changes, ..ChangeSet::default() });
    cores.run_for(Duration::from_secs(30));
    assert!(cores.raft(1).membership().voters().eq([node(1), node(2)]), "{cores}");
}
