//! Disks that stall without reporting an error.

use crate::story;

story! { a_leader_with_a_stalled_disk_steps_down, r#"
    nodes 3
    elect N1
    run 200ms
    stall-disk N1
    propose N1 x
    run 200ms
    run 2500ms
    status
    > N1 leader t1, commit 2, last 2:t1
    > N2 follower t1 of N1, commit 2, last 2:t1
    > N3 follower t1 of N1, commit 2, last 2:t1
    run 1s
    > N1 is follower t1
    > N3 is candidate t2
    > N3 is leader t2
    status
    > N1 follower t2 of N3, commit 3, last 3:t2
    > N2 follower t2 of N3, commit 3, last 3:t2
    > N3 leader t2, commit 3, last 3:t2
    propose N2 y
    run 200ms
    > N2: y committed at 4
    # The disk responds again. N1 follows, and its requests are served.
    resume-disk N1
    > N1: x committed at 2
    run 300ms
    status
    > N1 follower t2 of N3, commit 4, last 4:t2
    > N2 follower t2 of N3, commit 4, last 4:t2
    > N3 leader t2, commit 4, last 4:t2
    propose N1 z
    run 100ms
    > N1: z committed at 5
"# }

story! { an_idle_leader_keeps_the_leadership_during_a_stall, r#"
    nodes 3
    elect N1
    run 200ms
    stall-disk N1
    run 10s
    status N1
    > N1 leader t1, commit 1, last 1:t1
    propose N1 x
    run 1s
    status N1
    > N1 leader t1, commit 2, last 2:t1
"# }

story! { a_follower_with_a_stalled_disk_does_not_campaign_and_catches_up_later, r#"
    nodes 3
    elect N1
    run 200ms
    stall-disk N2
    propose N1 x
    run 5s
    > N1: x committed at 2
    status N2
    > N2 follower t1 of N1, commit 2, last 2:t1
    crash N1
    run 10s
    > N3 is pre-candidate t1
    status
    > N1 down
    > N2 follower t1, commit 2, last 2:t1
    > N3 pre-candidate t1, commit 2, last 2:t1
    resume-disk N2
    run 3s
    > N3 is candidate t2
    > N3 is leader t2
    restart N1
    run 1s
    > N1 is follower t2 of N3
    status
    > N1 follower t2 of N3, commit 3, last 3:t2
    > N2 follower t2 of N3, commit 3, last 3:t2
    > N3 leader t2, commit 3, last 3:t2
"# }

story! { a_single_voter_with_a_stalled_disk_waits, r#"
    nodes 1
    run 10ms
    > N1 is candidate t1
    > N1 is leader t1
    stall-disk N1
    propose N1 x
    run 4s
    status
    > N1 leader t1, commit 1, last 2:t1
    propose N1 y
    resume-disk N1
    > N1: x committed at 2
    > N1: y committed at 3
    run 3s
    status
    > N1 leader t1, commit 3, last 3:t1
"# }

story! { a_leader_with_a_failed_disk_transfers_leadership_before_it_stops, r#"
    nodes 3
    elect N1
    run 200ms
    fail-disk N1
    > N1 is follower t1
    messages
    > N1>N2 t1 heartbeat commit 1, round0
    > N1>N3 t1 heartbeat commit 1, round0
    > N1>N3 t1 timeout-now
    run 200ms
    > N3 is candidate t2
    > N3 is leader t2
    status
    > N1 follower t1, commit 1, last 1:t1
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
"# }

story! { a_candidate_with_a_stalled_disk_starts_no_further_term, r#"
    nodes 3 pre_vote=off
    stall-disk N1
    campaign N1
    > N1 is candidate t1
    run 2900ms
    > N2 is candidate t1
    > N2 is leader t1
    > N1 is follower t1 of N2
    crash N2
    crash N3
    run 5s
    status N1
    > N1 follower t1, commit 1, last 1:t1
"# }

story! { a_node_with_a_stalled_disk_ignores_a_leadership_transfer, r#"
    nodes 3
    elect N1
    run 200ms
    stall-disk N2
    propose N1 x
    run 4s
    > N1: x committed at 2
    send N1>N2 t1 timeout-now
    status N2
    > N2 follower t1 of N1, commit 2, last 2:t1
"# }

story! { a_transfer_target_sends_nothing_in_its_new_term_while_its_disk_is_stalled, r#"
    nodes 3
    elect N1
    run 200ms
    stall-disk N2
    transfer-leadership N1 t N2
    run 10s
    > N2 is candidate t2
    > N1: t refused: N2 did not take over
    # N1 has received no message of term 2 and stays the leader.
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 candidate t2, commit 1, last 1:t1
    > N3 follower t1 of N1, commit 1, last 1:t1
    propose N1 x
    run 200ms
    > N1: x committed at 2
"# }

story! { a_candidate_that_lost_forwards_proposals_before_its_term_is_durable, r#"
    nodes 3 pre_vote=off
    stall-disk N2
    campaign N2
    > N2 is candidate t1
    elect N1
    > N2 is follower t1 of N1
    status N2
    > N2 follower t1 of N1, commit 0, last 1:t1
    propose N2 x
    deliver
    resume-disk N2
    run 5s
    > N2: x committed at 2
"# }
