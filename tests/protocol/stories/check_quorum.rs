//! Leaders without a quorum step down, and followers of a live leader ignore candidates (thesis §6.2, §4.2.3).

use crate::story;

story! { a_leader_in_a_minority_partition_steps_down, r#"
    #     N1 N2  │  N3 N4 N5
    nodes 5
    elect N1
    propose N1 a
    run 150ms
    > N1: a committed at 2
    partition N1 N2 | N3 N4 N5
    run 100ms
    propose N1 b
    read N1 r
    # N4 and N5 grant votes only after an election timeout without a leader. Two leaders then exist
    # for a while, in different terms.
    advance-clock N4 1s
    advance-clock N5 1s
    campaign N3
    > N3 is pre-candidate t1
    deliver
    > N3 is candidate t2
    > N3 is leader t2
    status
    > N1 leader t1, commit 2, last 3:t1
    > N2 follower t1 of N1, commit 2, last 3:t1
    > N3 leader t2, commit 3, last 3:t2
    > N4 follower t2 of N3, commit 3, last 3:t2
    > N5 follower t2 of N3, commit 3, last 3:t2
    propose N3 c
    deliver
    > N3: c committed at 4
    # N1 steps down within an election timeout of its last quorum, without committing b or serving
    # r.
    run 1s
    > N1: read r refused: no leader
    > N1 is follower t1
    status
    > N1 follower t1, commit 2, last 3:t1
    > N2 follower t1 of N1, commit 2, last 3:t1
    > N3 leader t2, commit 4, last 4:t2
    > N4 follower t2 of N3, commit 4, last 4:t2
    > N5 follower t2 of N3, commit 4, last 4:t2
    run 1s
    > N2 is pre-candidate t1
    > N1: b unknown
    > N1 is pre-candidate t1
    heal
    run 3s
    > N2 is follower t2
    > N1 is follower t2 of N3
    status
    > N1 follower t2 of N3, commit 4, last 4:t2
    > N2 follower t2 of N3, commit 4, last 4:t2
    > N3 leader t2, commit 4, last 4:t2
    > N4 follower t2 of N3, commit 4, last 4:t2
    > N5 follower t2 of N3, commit 4, last 4:t2
    log
    > N1 t1 t1=a t2 t2=c
    > N2 t1 t1=a t2 t2=c
    > N3 t1 t1=a t2 t2=c
    > N4 t1 t1=a t2 t2=c
    > N5 t1 t1=a t2 t2=c
"# }

story! { an_isolated_leader_steps_down_without_a_successor, r#"
    nodes 3
    elect N1
    partition N1
    partition N2
    propose N1 x
    run 900ms
    > N3 is pre-candidate t1
    > N2 is pre-candidate t1
    status N1
    > N1 leader t1, commit 1, last 2:t1
    run 200ms
    > N1 is follower t1
    status N1
    > N1 follower t1, commit 1, last 2:t1
    propose N1 y
    > N1: y refused: no leader
    read N1 r
    > N1: read r refused: no leader
    run 1s
    > N1: x unknown
    run 10s
    > N1 is pre-candidate t1
"# }

story! { a_leader_connected_to_one_follower_is_replaced, r#"
    # N1 ─── N2 ─── N3       N1 is the leader and reaches only N2.
    #          \   /         N2, N3 and N4 reach each other.
    #           N4           N5 reaches no other node.
    nodes 5
    elect N1
    partition N1-N3 N1-N4 N5
    run 900ms
    > N5 is pre-candidate t1
    > N4 is pre-candidate t1
    > N3 is pre-candidate t1
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 follower t1 of N1, commit 1, last 1:t1
    > N3 pre-candidate t1, commit 1, last 1:t1
    > N4 pre-candidate t1, commit 1, last 1:t1
    > N5 pre-candidate t1, commit 1, last 1:t1
    run 6s
    > N1 is follower t1
    > N2 is pre-candidate t1
    > N2 is candidate t2
    > N3 is follower t2
    > N4 is follower t2
    > N2 is leader t2
    status
    > N1 follower t2 of N2, commit 2, last 2:t2
    > N2 leader t2, commit 2, last 2:t2
    > N3 follower t2 of N2, commit 2, last 2:t2
    > N4 follower t2 of N2, commit 2, last 2:t2
    > N5 pre-candidate t1, commit 1, last 1:t1
"# }

story! { a_follower_that_cannot_reach_the_leader_does_not_depose_it, r#"
    # N1 cannot reach the leader N3, but N2 reaches both. The pre-vote keeps the term from rising.
    nodes 3
    elect N3
    partition N1-N3
    run 30s
    > N1 is pre-candidate t1
    propose N3 x
    run 1s
    > N3: x committed at 2
    status
    > N1 pre-candidate t1, commit 1, last 1:t1
    > N2 follower t1 of N3, commit 2, last 2:t1
    > N3 leader t1, commit 2, last 2:t1
"# }

story! { without_pre_vote_an_unreachable_candidate_does_not_depose_the_leader, r#"
    nodes 3 pre_vote=off
    elect N3
    partition N1-N3
    run 10s
    > N1 is candidate t2
    > N1 is candidate t3
    > N1 is candidate t4
    > N1 is candidate t5
    > N1 is candidate t6
    > N1 is candidate t7
    propose N3 x
    run 1s
    > N3: x committed at 2
    status N2 N3
    > N2 follower t1 of N3, commit 2, last 2:t1
    > N3 leader t1, commit 2, last 2:t1
"# }

story! { followers_ignore_vote_requests_while_they_have_a_leader, r#"
    nodes 3 pre_vote=off
    elect N1
    run 300ms
    campaign N3
    > N3 is candidate t2
    deliver vote
    messages vote-reply
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 follower t1 of N1, commit 1, last 1:t1
    > N3 candidate t2, commit 1, last 1:t1
"# }

story! { a_resumed_leader_checks_its_quorum, r#"
    # N1 is paused for several election timeouts, and must not act as leader when it resumes.
    nodes 3
    elect N1
    pause N1
    run 5s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    resume N1
    > N1 is follower t2 of N3
    status
    > N1 follower t2 of N3, commit 1, last 2:t2
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
    run 100ms
    status
    > N1 follower t2 of N3, commit 2, last 2:t2
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
"# }

story! { without_check_quorum_an_isolated_leader_stays_leader, r#"
    nodes 3 check_quorum=off
    elect N1
    partition N1
    propose N1 x
    read N1 r
    run 10s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    status
    > N1 leader t1, commit 1, last 2:t1
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
    heal
    run 2s
    > N1: read r refused: no leader
    > N1 is follower t2 of N3
    > N1: x superseded
    status
    > N1 follower t2 of N3, commit 2, last 2:t2
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
    log
    > N1 t1 t2
    > N2 t1 t2
    > N3 t1 t2
"# }
