//! Pre-vote (thesis §9.6).

use crate::story;

story! { a_granted_pre_vote_changes_no_state, r#"
    nodes 3
    advance-clock * 1s
    campaign N1
    > N1 is pre-candidate t0
    status N2
    > N2 follower t0, commit 0, last 0:t0
    deliver pre-vote N1>N2
    messages pre-vote-reply N2>N1
    > N2>N1 t0 pre-vote-reply granted
    status N2
    > N2 follower t0, commit 0, last 0:t0
    # The election timeout is not reset either: N2 can grant the pre-vote and start its own.
    campaign N2
    > N2 is pre-candidate t0
    status
    > N1 pre-candidate t0, commit 0, last 0:t0
    > N2 pre-candidate t0, commit 0, last 0:t0
    > N3 follower t0, commit 0, last 0:t0
"# }

story! { a_node_isolated_for_an_hour_does_not_disrupt_the_leader, r#"
    nodes 3
    elect N1
    partition N3
    propose N1 a
    run 1h
    > N1: a committed at 2
    > N3 is pre-candidate t1
    status
    > N1 leader t1, commit 2, last 2:t1
    > N2 follower t1 of N1, commit 2, last 2:t1
    > N3 pre-candidate t1, commit 1, last 1:t1
    heal
    run 3s
    > N3 is follower t1 of N1
    # The leader and the term stay the same, and N3 catches up.
    status
    > N1 leader t1, commit 2, last 2:t1
    > N2 follower t1 of N1, commit 2, last 2:t1
    > N3 follower t1 of N1, commit 2, last 2:t1
"# }

story! { without_pre_vote_a_reconnected_node_forces_one_election, r#"
    # N3 reconnects with a higher term.
    nodes 3 pre_vote=off
    elect N1
    partition N3
    run 10s
    > N3 is candidate t2
    > N3 is candidate t3
    > N3 is candidate t4
    > N3 is candidate t5
    > N3 is candidate t6
    > N3 is candidate t7
    > N3 is candidate t8
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 follower t1 of N1, commit 1, last 1:t1
    > N3 candidate t8, commit 1, last 1:t1
    heal
    run 5s
    > N1 is follower t8
    > N2 is candidate t2
    > N2 is follower t8
    > N1 is candidate t9
    > N3 is follower t9
    > N1 is leader t9
    status
    > N1 leader t9, commit 2, last 2:t9
    > N2 follower t9 of N1, commit 2, last 2:t9
    > N3 follower t9 of N1, commit 2, last 2:t9
    run 20s
    status
    > N1 leader t9, commit 2, last 2:t9
    > N2 follower t9 of N1, commit 2, last 2:t9
    > N3 follower t9 of N1, commit 2, last 2:t9
"# }

story! { groups_with_different_terms_and_logs_elect_a_leader, r#"
    # N1 to N3 have the longer log, at t8. N4 to N6 have the shorter one, at t9. The first are
    # rejected for their term, the others for their log. The rejections raise the term of N1 to N3.
    nodes 6
    restore N1 term 8 log t8 t8
    restore N2 term 8 log t8 t8
    restore N3 term 8 log t8 t8
    restore N4 term 9 log t8
    restore N5 term 9 log t8
    restore N6 term 9 vote N6 log t8
    campaign N6
    > N6 is pre-candidate t9
    run 10s
    > N4 is pre-candidate t9
    > N3 is pre-candidate t8
    > N3 is follower t9
    > N5 is pre-candidate t9
    > N2 is pre-candidate t8
    > N2 is follower t9
    > N1 is pre-candidate t8
    > N1 is follower t9
    > N3 is pre-candidate t9
    > N3 is candidate t10
    > N4 is follower t10
    > N5 is follower t10
    > N6 is follower t10
    > N3 is leader t10
    status
    > N1 follower t10 of N3, commit 3, last 3:t10
    > N2 follower t10 of N3, commit 3, last 3:t10
    > N3 leader t10, commit 3, last 3:t10
    > N4 follower t10 of N3, commit 3, last 3:t10
    > N5 follower t10 of N3, commit 3, last 3:t10
    > N6 follower t10 of N3, commit 3, last 3:t10
"# }

story! { groups_elect_a_leader_when_only_some_nodes_use_pre_vote, r#"
    nodes 6
    config N1 pre_vote=off
    config N4 pre_vote=off
    restore N1 term 8 log t8 t8
    restore N2 term 8 log t8 t8
    restore N3 term 8 log t8 t8
    restore N4 term 9 log t8
    restore N5 term 9 log t8
    restore N6 term 9 log t8
    run 10s
    > N2 is pre-candidate t8
    > N2 is follower t9
    > N6 is pre-candidate t9
    > N5 is pre-candidate t9
    > N1 is candidate t9
    > N5 is follower t9
    > N6 is follower t9
    > N1 is leader t9
    status
    > N1 leader t9, commit 3, last 3:t9
    > N2 follower t9 of N1, commit 3, last 3:t9
    > N3 follower t9 of N1, commit 3, last 3:t9
    > N4 follower t9 of N1, commit 3, last 3:t9
    > N5 follower t9 of N1, commit 3, last 3:t9
    > N6 follower t9 of N1, commit 3, last 3:t9
"# }

story! { a_node_that_restarts_with_an_older_term_takes_part_in_elections, r#"
    nodes 3
    restore N1 term 5 log t5 t5
    restore N2 term 9 log t5
    restore N3 term 2 log t2
    partition N2
    run 6s
    > N2 is pre-candidate t9
    > N3 is pre-candidate t2
    > N3 is follower t5
    > N1 is pre-candidate t5
    > N1 is candidate t6
    > N1 is leader t6
    status
    > N1 leader t6, commit 3, last 3:t6
    > N2 pre-candidate t9, commit 0, last 1:t5
    > N3 follower t6 of N1, commit 3, last 3:t6
    heal
    partition N1
    run 6s
    > N3 is pre-candidate t6
    > N3 is follower t9
    > N1 is follower t6
    > N3 is pre-candidate t9
    > N3 is candidate t10
    > N2 is follower t10
    > N3 is leader t10
    > N1 is pre-candidate t6
    status
    > N1 pre-candidate t6, commit 3, last 3:t6
    > N2 follower t10 of N3, commit 4, last 4:t10
    > N3 leader t10, commit 4, last 4:t10
    heal
    run 5s
    > N1 is follower t10 of N3
    status
    > N1 follower t10 of N3, commit 4, last 4:t10
    > N2 follower t10 of N3, commit 4, last 4:t10
    > N3 leader t10, commit 4, last 4:t10
"# }

story! { two_nodes_with_different_terms_elect_a_leader, r#"
    nodes 2
    restore N1 term 3 log t3 t3
    restore N2 term 7 log t3
    run 6s
    > N2 is pre-candidate t7
    > N1 is pre-candidate t3
    > N1 is follower t7
    > N1 is pre-candidate t7
    > N1 is candidate t8
    > N2 is follower t8
    > N1 is leader t8
    status
    > N1 leader t8, commit 3, last 3:t8
    > N2 follower t8 of N1, commit 3, last 3:t8
"# }

story! { a_pre_vote_needs_an_up_to_date_log, r#"
    # Rejected: a longer log of an older term. Granted: a shorter log of a newer term.
    nodes 2
    restore N1 term 4 log t1*100
    restore N2 term 4 log t1 t3*50
    campaign N1
    > N1 is pre-candidate t4
    deliver pre-vote
    messages pre-vote-reply
    > N2>N1 t4 pre-vote-reply rejected
    campaign N2
    > N2 is pre-candidate t4
    deliver pre-vote N2>N1
    messages pre-vote-reply N1>N2
    > N1>N2 t4 pre-vote-reply granted
"# }

story! { a_pre_vote_granted_in_an_older_term_counts, r#"
    # Only N1 has seen term 5.
    nodes 3
    restore N1 term 5
    campaign N1
    > N1 is pre-candidate t5
    deliver pre-vote
    messages pre-vote-reply
    > N2>N1 t0 pre-vote-reply granted
    > N3>N1 t0 pre-vote-reply granted
    deliver pre-vote-reply
    > N1 is candidate t6
"# }
