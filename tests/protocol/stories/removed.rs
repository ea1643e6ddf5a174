//! Removal of members (thesis §4.2.2, §4.2.3).

use crate::story;

story! { a_leader_that_removes_itself_transfers_leadership_after_the_commit, r#"
    nodes 3
    elect N1
    run 200ms
    hold N2>N1 N3>N1
    change N1 c -N1 force
    run 50ms
    # N1 does not count itself: both N2 and N3 are needed.
    deliver append-reply N2>N1
    status N1
    > N1 leader t1, commit 1, last 2:t1
    deliver append-reply N3>N1
    log N1
    > N1 t1 t1:N1-leaving+N2+N3 t1:N2+N3
    status N1
    > N1 leader t1, commit 2, last 3:t1
    propose N1 x
    > N1: x refused: leadership transfer in progress
    # N1 keeps the leadership until N2 and N3 have committed the new configuration.
    deliver append N1>N3
    deliver append-reply N3>N1
    messages timeout-now
    deliver append N1>N2
    deliver append-reply N2>N1
    > N1: c committed at 3
    messages timeout-now
    > N1>N3 t1 timeout-now
    heal
    run 1s
    > N3 is candidate t2
    > N3 is leader t2
    > N1 is follower t2
    status
    > N1 follower t2, commit 3, last 3:t1
    > N2 follower t2 of N3, commit 4, last 4:t2
    > N3 leader t2, commit 4, last 4:t2
    members
    > N1 at 3: N2+N3, removed N1
    > N2 at 3: N2+N3, removed N1
    > N3 at 3: N2+N3, removed N1
    propose N1 y
    > N1: y refused: no leader
"# }

story! { the_remaining_voter_leads_alone, r#"
    # N1 removes itself from {N1 N2}, and crashes before N2 learns that this is committed.
    nodes 2
    elect N1
    run 200ms
    hold N1>N2
    change N1 c -N1 force
    deliver append N1>N2
    deliver append-reply N2>N1
    deliver append N1>N2
    deliver append-reply N2>N1
    > N1: c committed at 3
    crash N1
    drop N1>N2
    heal
    status
    > N1 down
    > N2 follower t1 of N1, commit 2, last 3:t1
    run 5s
    > N2 is candidate t2
    > N2 is leader t2
    status
    > N1 down
    > N2 leader t2, commit 4, last 4:t2
    propose N2 x
    > N2: x committed at 5
    run 100ms
"# }

story! { the_remaining_voter_needs_the_removed_one_until_the_change_is_complete, r#"
    # Here N1 crashes before N2 has the final configuration. {N1 N2} has no majority without N1.
    nodes 2
    elect N1
    run 200ms
    hold N1>N2
    change N1 c -N1 force
    deliver append N1>N2
    crash N1
    drop N1>N2
    heal
    run 5s
    > N2 is pre-candidate t1
    status
    > N1 down
    > N2 pre-candidate t1, commit 1, last 2:t1
    members N2
    > N2 at 2: N1-leaving+N2
    restart N1
    run 5s
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    status
    > N1 follower t2, commit 4, last 4:t2
    > N2 leader t2, commit 4, last 4:t2
    members
    > N1 at 4: N2, removed N1
    > N2 at 4: N2, removed N1
"# }

story! { a_removed_node_that_was_down_does_not_disrupt_the_group, r#"
    nodes 3
    elect N1
    run 200ms
    crash N3
    run 2s
    change N1 c -N3
    run 10s
    > N1: c committed at 4
    restart N3
    run 30s
    > N3 is pre-candidate t1
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 pre-candidate t1, commit 1, last 1:t1
    members
    > N1 at 4: N1+N2, removed N3
    > N2 at 4: N1+N2, removed N3
    > N3 at 0: N1+N2+N3
    propose N3 x
    > N3: x refused: no leader
    read N3 r
    > N3: read r refused: no leader
    run 5s
"# }

story! { without_pre_vote_a_removed_node_does_not_disrupt_the_group, r#"
    nodes 3 pre_vote=off
    elect N1
    run 200ms
    crash N3
    run 2s
    change N1 c -N3
    run 10s
    > N1: c committed at 4
    restart N3
    run 30s
    > N3 is candidate t2
    > N3 is candidate t3
    > N3 is candidate t4
    > N3 is candidate t5
    > N3 is candidate t6
    > N3 is candidate t7
    > N3 is candidate t8
    > N3 is candidate t9
    > N3 is candidate t10
    status N1 N2
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
"# }

story! { a_node_that_learns_of_its_removal_stops_campaigning, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c -N3
    run 1s
    > N1: c committed at 4
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 follower t1, commit 4, last 4:t1
    members N3
    > N3 at 4: N1+N2, removed N3
    run 60s
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 follower t1, commit 4, last 4:t1
"# }

story! { pending_requests_on_a_removed_node_end, r#"
    nodes 3
    elect N1
    run 200ms
    hold N1>N3
    propose N3 x
    read N3 r
    deliver
    change N1 c -N3
    run 1s
    > N1: c committed at 5
    > N3: read r refused: no leader
    > N3 is pre-candidate t1
    crash N1
    crash N2
    heal
    run 5s
    > N3 is follower t1 of N1
    > N3: x committed at 2
    > N3 is pre-candidate t1
    status N3
    > N3 pre-candidate t1, commit 4, last 5:t1
"# }

story! { a_demoted_leader_transfers_leadership_and_becomes_a_learner, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c N1=learner
    run 1s
    > N1: c committed at 4
    > N3 is candidate t2
    > N3 is leader t2
    > N1 is follower t2 of N3
    status
    > N1 follower t2 of N3, commit 5, last 5:t2
    > N2 follower t2 of N3, commit 5, last 5:t2
    > N3 leader t2, commit 5, last 5:t2
    members N1
    > N1 at 4: N1-learner+N2+N3
    propose N1 x
    run 100ms
    > N1: x committed at 6
"# }

story! { a_removed_leader_steps_down_if_the_transfer_fails, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c -N1 force
    deliver append
    deliver append-reply
    deliver append
    deliver append-reply
    > N1: c committed at 3
    drop timeout-now
    run 1100ms
    > N1 is follower t1
    status
    > N1 follower t1, commit 3, last 3:t1
    > N2 follower t1 of N1, commit 3, last 3:t1
    > N3 follower t1 of N1, commit 3, last 3:t1
    run 3s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    status
    > N1 follower t1, commit 3, last 3:t1
    > N2 follower t2 of N3, commit 4, last 4:t2
    > N3 leader t2, commit 4, last 4:t2
"# }
