//! Leader election (Raft §5.2, §5.4.1).

use crate::story;

story! { a_split_vote_is_resolved_by_the_next_election, r#"
    # N1, the leader of term 3, has crashed. N3 and N5 start an election at the same time.
    #
    #     N2 ──▶ N3          N4 ──▶ N5         two votes each: no majority
    nodes 5
    restore * term 2
    elect N1
    crash N1
    advance-clock * 1s
    campaign N3 N5
    > N3 is pre-candidate t3
    > N5 is pre-candidate t3
    # Both run a pre-vote first, and both would get a majority. N5 does not hear of its rival.
    drop pre-vote N3>N5
    deliver pre-vote
    deliver pre-vote-reply
    > N3 is candidate t4
    > N5 is candidate t4
    messages vote
    > N3>N1 t4 vote last 1:t3
    > N3>N2 t4 vote last 1:t3
    > N3>N4 t4 vote last 1:t3
    > N3>N5 t4 vote last 1:t3
    > N5>N1 t4 vote last 1:t3
    > N5>N2 t4 vote last 1:t3
    > N5>N3 t4 vote last 1:t3
    > N5>N4 t4 vote last 1:t3
    deliver vote N3>N2 N5>N4
    deliver vote
    messages vote-reply
    > N2>N3 t4 vote-reply granted
    > N4>N5 t4 vote-reply granted
    > N4>N3 t4 vote-reply rejected
    > N5>N3 t4 vote-reply rejected
    > N2>N5 t4 vote-reply rejected
    > N3>N5 t4 vote-reply rejected
    deliver
    status
    > N1 down
    > N2 follower t4, commit 1, last 1:t3
    > N3 candidate t4, commit 1, last 1:t3
    > N4 follower t4, commit 1, last 1:t3
    > N5 candidate t4, commit 1, last 1:t3

    # N1 is still down. The node whose election timeout expires first wins.
    run 3s
    > N3 is pre-candidate t4
    > N3 is candidate t5
    > N5 is follower t5
    > N3 is leader t5
    status
    > N1 down
    > N2 follower t5 of N3, commit 2, last 2:t5
    > N3 leader t5, commit 2, last 2:t5
    > N4 follower t5 of N3, commit 2, last 2:t5
    > N5 follower t5 of N3, commit 2, last 2:t5
"# }

story! { a_candidate_needs_an_up_to_date_log, r#"
    #     N1  t1 t1 t2 t2=x      leader of t2, isolated before it has replicated 3 and 4
    #     N2  t1 t1
    #     N3  t1
    nodes 3 pre_vote=off
    restore N1 term 1 log t1 t1
    restore N2 term 1 log t1 t1
    restore N3 term 1 log t1
    campaign N1
    > N1 is candidate t2
    deliver vote
    deliver vote-reply
    > N1 is leader t2
    propose N1 x
    partition N1
    log
    > N1 t1=1:t1 t1=2:t1 t2 t2=x
    > N2 t1=1:t1 t1=2:t1
    > N3 t1=1:t1
    advance-clock N2 1s
    advance-clock N3 1s
    # N3 cannot win, because N2's log is more up to date.
    campaign N3
    > N3 is candidate t3
    deliver
    campaign N3
    > N3 is candidate t4
    deliver
    status N2 N3
    > N2 follower t4, commit 0, last 2:t1
    > N3 candidate t4, commit 0, last 1:t1
    # N2 can win.
    advance-clock N3 1s
    campaign N2
    > N2 is candidate t5
    deliver
    > N3 is follower t5
    > N2 is leader t5
    status N2 N3
    > N2 leader t5, commit 3, last 3:t5
    > N3 follower t5 of N2, commit 3, last 3:t5
    # N1 reconnects. Its conflicting entries are overwritten, and x is reported as superseded.
    heal
    run 200ms
    > N1 is follower t5 of N2
    > N1: x superseded
    run 200ms
    log
    > N1 t1=1:t1 t1=2:t1 t5
    > N2 t1=1:t1 t1=2:t1 t5
    > N3 t1=1:t1 t1=2:t1 t5
    status
    > N1 follower t5 of N2, commit 3, last 3:t5
    > N2 leader t5, commit 3, last 3:t5
    > N3 follower t5 of N2, commit 3, last 3:t5
"# }

story! { a_proposal_of_an_isolated_leader_is_reported_as_unknown, r#"
    # N1 stays isolated, so it cannot find out whether x is committed. It reports that in bounded
    # time.
    nodes 3
    elect N1
    partition N1
    propose N1 x
    run 1s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1 is follower t1
    propose N1 y
    > N1: y refused: no leader
    run 1s
    > N1: x unknown
    heal
    run 5s
    log
    > N1 t1 t2
    > N2 t1 t2
    > N3 t1 t2
"# }

story! { a_majority_of_four_nodes_is_three, r#"
    nodes 4
    elect N1
    propose N1 a
    run 200ms
    > N1: a committed at 2
    # Two and two: no leader is elected, and nothing is committed.
    partition N1 N2 | N3 N4
    propose N1 b
    run 30s
    > N4 is pre-candidate t1
    > N3 is pre-candidate t1
    > N1 is follower t1
    > N2 is pre-candidate t1
    > N1: b unknown
    > N1 is pre-candidate t1
    status
    > N1 pre-candidate t1, commit 2, last 3:t1
    > N2 pre-candidate t1, commit 2, last 3:t1
    > N3 pre-candidate t1, commit 2, last 2:t1
    > N4 pre-candidate t1, commit 2, last 2:t1
    # Three nodes are a majority.
    heal
    partition N4
    run 5s
    > N1 is candidate t2
    > N2 is follower t2
    > N3 is follower t2
    > N1 is leader t2
    status
    > N1 leader t2, commit 4, last 4:t2
    > N2 follower t2 of N1, commit 4, last 4:t2
    > N3 follower t2 of N1, commit 4, last 4:t2
    > N4 pre-candidate t1, commit 2, last 2:t1
    propose N2 c
    run 1s
    > N2: c committed at 5
    heal
    run 5s
    > N4 is follower t2 of N1
    # All four nodes still have a.
    status
    > N1 leader t2, commit 5, last 5:t2
    > N2 follower t2 of N1, commit 5, last 5:t2
    > N3 follower t2 of N1, commit 5, last 5:t2
    > N4 follower t2 of N1, commit 5, last 5:t2
    log
    > N1 t1 t1=a t1=b t2 t2=c
    > N2 t1 t1=a t1=b t2 t2=c
    > N3 t1 t1=a t1=b t2 t2=c
    > N4 t1 t1=a t1=b t2 t2=c
"# }

story! { a_candidate_follows_a_leader_of_the_same_term, r#"
    nodes 3 pre_vote=off
    campaign N1 N2
    > N1 is candidate t1
    > N2 is candidate t1
    deliver vote N1>N3
    deliver vote-reply N3>N1
    > N1 is leader t1
    status N1 N2
    > N1 leader t1, commit 0, last 1:t1
    > N2 candidate t1, commit 0, last 0:t0
    deliver append N1>N2
    > N2 is follower t1 of N1
    status N2
    > N2 follower t1 of N1, commit 0, last 1:t1
"# }

story! { a_candidate_with_an_outdated_log_does_not_block_others, r#"
    # N2 lacks an entry and campaigns in ever newer terms. N1 rejects it without resetting its own
    # election timeout.
    nodes 2 pre_vote=off
    restore N1 term 1 log t1 t1
    restore N2 term 1 log t1
    campaign N2
    > N2 is candidate t2
    run 600ms
    campaign N2
    > N2 is candidate t3
    run 600ms
    campaign N2
    > N2 is candidate t4
    run 600ms
    campaign N2
    > N2 is candidate t5
    run 600ms
    > N1 is candidate t6
    > N2 is follower t6
    > N1 is leader t6
    status
    > N1 leader t6, commit 3, last 3:t6
    > N2 follower t6 of N1, commit 3, last 3:t6
"# }

story! { the_next_election_starts_soon_when_the_leaders_process_has_ended, r#"
    nodes 3
    elect N1
    crash N1
    gone N1 N2 N3
    run 100ms
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
"# }

story! { simultaneous_early_elections_do_not_split_the_vote, r#"
    nodes 3
    elect N1
    crash N1
    hold N2>N3
    hold N3>N2
    gone N1 N2 N3
    run 30ms
    > N3 is pre-candidate t1
    > N2 is pre-candidate t1
    heal
    run 10ms
    > N2 is candidate t2
    > N3 is follower t2
    > N2 is leader t2
"# }

story! { a_false_report_of_the_leaders_end_deposes_no_leader, r#"
    # N2 cannot connect to N1 any more, but N3 still hears from it.
    nodes 3
    elect N1
    hold N1>N2
    gone N1 N2
    run 300ms
    > N2 is pre-candidate t1
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 pre-candidate t1, commit 1, last 1:t1
    > N3 follower t1 of N1, commit 1, last 1:t1
    heal
    run 200ms
    > N2 is follower t1 of N1
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 follower t1 of N1, commit 1, last 1:t1
    > N3 follower t1 of N1, commit 1, last 1:t1
"# }

story! { an_early_election_starts_after_the_leaders_lease, r#"
    nodes 3 lease=100ms
    advance-clock * 1s
    elect N1
    run 50ms
    crash N1
    gone N1 N2 N3
    run 900ms
    run 200ms
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
"# }

story! { a_leader_that_falls_silent_is_replaced_after_half_an_election_timeout, r#"
    nodes 3
    elect N1
    run 1s
    pause N1
    run 390ms
    run 150ms
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
"# }

story! { followers_wait_longer_for_a_leader_whose_heartbeats_were_late_before, r#"
    nodes 3
    elect N1
    run 1s
    pause N1
    run 250ms
    resume N1
    run 200ms
    pause N1
    run 890ms
    run 150ms
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
"# }
