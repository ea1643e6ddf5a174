//! Linearizable reads (Raft §8, thesis §6.4).

use crate::story;

story! { a_new_leader_serves_no_read_before_it_commits_in_its_term, r#"
    # N1 committed 4. N2 has the entries, but knows only of commit index 1 when it is elected.
    nodes 3
    elect N1
    partition N1>N3
    propose N1 a b c
    deliver append N1>N2
    deliver append-reply N2>N1
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 1, last 4:t1
    > N3 follower t1 of N1, commit 1, last 1:t1
    crash N1
    heal
    advance-clock * 1s
    partition N1
    campaign N2
    > N2 is pre-candidate t1
    deliver pre-vote N2>N3
    deliver pre-vote-reply N3>N2
    > N2 is candidate t2
    deliver vote N2>N3
    deliver vote-reply N3>N2
    > N2 is leader t2
    read N2 r
    status N2
    > N2 leader t2, commit 1, last 5:t2
    run 100ms
    > N2: read r served at 5
    status N2
    > N2 leader t2, commit 5, last 5:t2
"# }

story! { an_isolated_leader_serves_no_read, r#"
    nodes 3
    elect N1
    run 500ms
    partition N1
    read N1 r
    run 900ms
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    run 200ms
    > N1: read r refused: no leader
    > N1 is follower t1
"# }

story! { a_read_is_confirmed_by_a_heartbeat_round_sent_after_it, r#"
    # N1 sends round 1 for a. The replies to round 1 do not confirm b, which arrived later.
    nodes 3
    elect N1
    partition N3
    read N1 a
    read N1 b
    messages heartbeat
    > N1>N2 t1 heartbeat commit 1, round1
    deliver heartbeat
    deliver heartbeat-reply
    > N1: read a served at 1
    messages heartbeat
    > N1>N2 t1 heartbeat commit 1, round2
    deliver
    > N1: read b served at 1
"# }

story! { a_heartbeat_reply_of_an_older_term_confirms_no_read, r#"
    # Round 1 of N1 in t1 is delayed. N1 is deposed and elected again in t3, where its rounds start
    # at 1 again. N3 then receives the old heartbeat, and its reply carries t3.
    nodes 3
    elect N1
    hold N1>N3
    read N1 a
    deliver
    > N1: read a served at 1
    advance-clock * 1s
    elect N2
    > N1 is follower t2 of N2
    advance-clock * 1s
    campaign N1
    > N1 is pre-candidate t2
    deliver pre-vote N1>N3
    deliver
    > N1 is candidate t3
    deliver vote N1>N3
    deliver
    > N1 is leader t3
    > N2 is follower t3 of N1
    deliver append N1>N3
    deliver
    status
    > N1 leader t3, commit 3, last 3:t3
    > N2 follower t3 of N1, commit 3, last 3:t3
    > N3 follower t3 of N1, commit 2, last 3:t3
    hold N1
    deliver heartbeat t1
    messages N3>N1
    > N3>N1 t3 heartbeat-reply round0
    # N3 is elected by N2 and commits x.
    advance-clock N2 1s
    campaign N3
    > N3 is pre-candidate t3
    deliver
    > N3 is candidate t4
    > N3 is leader t4
    propose N3 x
    deliver
    > N3: x committed at 5
    # N1 has not noticed. The old reply must not confirm its first read of t3.
    read N1 b
    deliver heartbeat-reply N3>N1
    status
    > N1 leader t3, commit 3, last 3:t3
    > N2 follower t4 of N3, commit 5, last 5:t4
    > N3 leader t4, commit 5, last 5:t4
    heal
    run 3s
    > N1: read b refused: no leader
    > N1 is follower t4 of N3
"# }

story! { a_duplicate_read_request_does_not_confirm_another_read, r#"
    # N2's request is duplicated, and the first copy is answered. Then N1 is isolated, N3 is elected
    # and commits x. N1 receives a new read q, the second copy, and delayed heartbeat replies.
    nodes 3
    elect N1
    run 150ms
    deliver
    read N2 r
    hold N2>N1 N3>N1
    duplicate read N2>N1
    deliver 1 read N2>N1
    deliver heartbeat
    deliver 1 heartbeat-reply N3>N1
    deliver read-reply
    > N2: read r served at 1
    duplicate heartbeat-reply N2>N1
    hold N1
    advance-clock N2 1s
    campaign N3
    > N3 is pre-candidate t1
    deliver
    > N3 is candidate t2
    > N3 is leader t2
    propose N3 x
    deliver
    > N3: x committed at 3
    read N1 q
    deliver read N2>N1
    deliver heartbeat-reply N2>N1
    messages N1>N2 read-reply
    heal
    run 3s
    > N1: read q refused: no leader
    > N1 is follower t2 of N3
"# }

story! { a_follower_asks_the_leader_for_the_read_index, r#"
    nodes 3
    elect N1
    run 150ms
    propose N1 x
    deliver
    > N1: x committed at 2
    read N3 r
    messages
    > N3>N1 t1 read
    deliver
    > N3: read r served at 2
"# }

story! { a_follower_sends_one_request_per_read, r#"
    # The heartbeat for the read reaches N3 before the reply does. N3 must not repeat its request.
    nodes 3
    elect N1
    run 150ms
    read N3 r
    deliver read
    messages
    > N1>N2 t1 heartbeat commit 1, round1
    > N1>N3 t1 heartbeat commit 1, round1
    deliver heartbeat
    messages
    > N2>N1 t1 heartbeat-reply round1
    > N3>N1 t1 heartbeat-reply round1
"# }

story! { a_lost_read_request_is_retried, r#"
    nodes 3
    elect N1
    run 150ms
    read N3 r
    drop read
    run 500ms
    > N3: read r served at 1
"# }

story! { a_lost_read_reply_is_requested_again, r#"
    nodes 3
    elect N1
    run 150ms
    read N3 r
    deliver read
    deliver heartbeat
    deliver heartbeat-reply
    drop read-reply
    run 500ms
    > N3: read r served at 1
"# }

story! { a_read_without_a_connection_to_the_leader_ends, r#"
    # N3 receives messages from N1, but N1 receives none from N3.
    nodes 3
    elect N1
    run 150ms
    partition N3>N1
    read N3 r
    run 1s
    read N3 s
    run 5s
    > N3: read r refused: the leader is N1
    > N3: read s refused: the leader is N1
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 follower t1 of N1, commit 1, last 1:t1
    > N3 follower t1 of N1, commit 1, last 1:t1
"# }

story! { reads_end_when_the_leader_is_lost, r#"
    nodes 3
    elect N1
    run 150ms
    partition N1
    read N3 a
    read N1 b
    run 5s
    > N3: read a refused: no leader
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1: read b refused: no leader
    > N1 is follower t1
    > N1 is pre-candidate t1
"# }

story! { a_restarted_single_voter_serves_reads_once_it_has_applied_all_entries, r#"
    # All entries were committed, but the stored commit index is older. The read waits for the first
    # entry of the new term, which commits them.
    nodes 1
    run 10ms
    > N1 is candidate t1
    > N1 is leader t1
    propose N1 a b c
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    propose N1 d
    > N1: d committed at 5
    run 10ms
    crash N1
    restart N1
    status
    > N1 follower t1, commit 5, last 5:t1
    stall-disk N1
    run 10ms
    > N1 is candidate t2
    sync-disk N1
    > N1 is leader t2
    read N1 r
    status
    > N1 leader t2, commit 5, last 6:t2
    sync-disk N1
    > N1: read r served at 6
    status
    > N1 leader t2, commit 6, last 6:t2
"# }

story! { a_duplicate_read_reply_does_not_answer_the_next_read, r#"
    nodes 3
    elect N1
    run 200ms
    read N2 a
    deliver read
    deliver heartbeat
    deliver heartbeat-reply
    duplicate read-reply
    deliver 1 read-reply
    > N2: read a served at 1
    # The copy is delayed until x is committed and N2 has sent the next request.
    hold N1>N2
    propose N1 x
    deliver append N1>N3
    deliver append-reply N3>N1
    > N1: x committed at 2
    read N2 b
    deliver 1 read-reply N1>N2
    heal
    run 50ms
    > N2: read b served at 2
"# }
