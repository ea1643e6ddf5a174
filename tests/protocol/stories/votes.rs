//! Votes (Raft §5.2, §5.4.1).

use crate::story;

story! { a_node_votes_once_per_term, r#"
    # N3 votes for N1 in term 5 and receives a heartbeat, but no entry, so N2's log is as up to date
    # as its own. N1 steps down for lack of a quorum, still in term 5. Then N2's vote request
    # arrives.
    nodes 3 pre_vote=off
    restore * term 4
    campaign N1 N2
    > N1 is candidate t5
    > N2 is candidate t5
    hold N2>N3 N1>N3
    deliver vote N1>N3
    deliver vote-reply
    > N1 is leader t5
    drop append N1>N3
    run 100ms
    > N2 is follower t5 of N1
    deliver heartbeat N1>N3
    status N1 N3
    > N1 leader t5, commit 1, last 1:t5
    > N3 follower t5 of N1, commit 0, last 0:t0
    pause N2 N3
    run 1200ms
    > N1 is follower t5
    resume N2 N3
    status N1 N3
    > N1 follower t5, commit 1, last 1:t5
    > N3 follower t5 of N1, commit 0, last 0:t0
    deliver vote N2>N3
    messages vote-reply
    > N3>N2 t5 vote-reply rejected
    drop vote-reply
    # A restart does not permit a second vote either.
    crash N3
    restart N3
    send N2>N3 t5 vote
    messages vote-reply
    > N3>N2 t5 vote-reply rejected
    # N3 repeats its vote for N1, because the first reply may have been lost.
    send N1>N3 t5 vote
    messages N3>N1 vote-reply
    > N3>N1 t5 vote-reply granted
"# }

story! { a_newer_term_resets_the_vote, r#"
    # N1, the leader of t5, has 100 entries. N2 has 90 and campaigns in t6. The vote request makes
    # N1 step down, but N1 and N3 still compare the logs.
    nodes 3 pre_vote=off check_quorum=off
    restore N1 term 4 log t4*99
    restore N2 term 5 log t4*90
    restore N3 term 4 log t4*99
    hold N2
    campaign N1
    > N1 is candidate t5
    deliver
    > N1 is leader t5
    status
    > N1 leader t5, commit 100, last 100:t5
    > N2 follower t5, commit 0, last 90:t4
    > N3 follower t5 of N1, commit 100, last 100:t5
    campaign N2
    > N2 is candidate t6
    duplicate vote N2>N1
    deliver vote N2>N1 N2>N3
    > N1 is follower t6
    messages vote-reply N1>N2 N3>N2
    > N1>N2 t6 vote-reply rejected
    > N3>N2 t6 vote-reply rejected
    > N1>N2 t6 vote-reply rejected
    deliver vote-reply N1>N2 N3>N2
    heal
    run 5s
    > N3 is candidate t7
    > N2 is follower t7
    > N3 is leader t7
    status
    > N1 follower t7 of N3, commit 101, last 101:t7
    > N2 follower t7 of N3, commit 101, last 101:t7
    > N3 leader t7, commit 101, last 101:t7
"# }

story! { votes_compare_the_last_term_first_and_the_last_index_second, r#"
    # N1 requests N2's vote. Same term, shorter log: rejected. Same term, same length: granted.
    # Older term, longer log: rejected. Newer term, shorter log: granted.
    nodes 2 pre_vote=off
    restore N1 term 2 log t2*4
    restore N2 term 2 log t2*5
    campaign N1
    > N1 is candidate t3
    deliver vote
    messages vote-reply
    > N2>N1 t3 vote-reply rejected

    restore N1 term 3 log t2*5
    restore N2 term 3 log t2*5
    campaign N1
    > N1 is candidate t4
    deliver vote t4
    messages vote-reply t4
    > N2>N1 t4 vote-reply granted

    restore N1 term 4 log t1*100
    restore N2 term 4 log t1 t3*50
    campaign N1
    > N1 is candidate t5
    deliver vote t5
    messages vote-reply t5
    > N2>N1 t5 vote-reply rejected

    restore N1 term 5 log t1 t3*50
    restore N2 term 5 log t1*100
    campaign N1
    > N1 is candidate t6
    deliver vote t6
    messages vote-reply t6
    > N2>N1 t6 vote-reply granted
"# }

story! { a_rejection_of_an_earlier_vote_request_is_ignored, r#"
    # N1 campaigns in terms 1 and 2. Its request of term 1 arrives last, and N3 rejects it in term
    # 2. This says nothing about N3's vote in term 2.
    nodes 3 pre_vote=off check_quorum=off
    partition N2
    campaign N1
    > N1 is candidate t1
    campaign N1
    > N1 is candidate t2
    messages vote N1>N3
    > N1>N3 t1 vote last 0:t0
    > N1>N3 t2 vote last 0:t0
    hold N3>N1
    deliver vote t2
    drop vote-reply
    deliver vote t1
    duplicate vote-reply
    deliver 1 vote-reply
    send N1>N3 t2 vote
    deliver vote-reply
    > N1 is leader t2
    status N1
    > N1 leader t2, commit 0, last 1:t2
"# }

story! { vote_requests_and_votes_wait_for_the_disk, r#"
    # N1 requests votes and counts its own only once that is durable. N2 replies only once its vote
    # is durable.
    nodes 3 pre_vote=off
    stall-disk N1
    stall-disk N2
    partition N3
    campaign N1
    > N1 is candidate t1
    messages
    sync-disk N1
    messages
    > N1>N2 t1 vote last 0:t0
    deliver vote
    messages
    sync-disk N2
    messages
    > N2>N1 t1 vote-reply granted
    deliver vote-reply
    > N1 is leader t1
    status N1
    > N1 leader t1, commit 0, last 1:t1
"# }

story! { a_single_voter_waits_for_its_own_disk, r#"
    nodes 1
    stall-disk N1
    run 100ms
    > N1 is candidate t1
    status
    > N1 candidate t1, commit 0, last 0:t0
    sync-disk N1
    > N1 is leader t1
    status
    > N1 leader t1, commit 0, last 1:t1
    sync-disk N1
    status
    > N1 leader t1, commit 1, last 1:t1
"# }

story! { a_crash_before_the_vote_is_durable_undoes_the_campaign, r#"
    nodes 3 pre_vote=off
    stall-disk N1
    campaign N1
    > N1 is candidate t1
    status N1
    > N1 candidate t1, commit 0, last 0:t0
    crash N1
    restart N1
    status N1
    > N1 follower t0, commit 0, last 0:t0
"# }

story! { a_candidate_that_lost_sends_no_vote_requests, r#"
    # The disk of N1 is slow. N3 is elected in the same term before N1 has sent its requests.
    nodes 3 pre_vote=off
    stall-disk N1
    campaign N1
    > N1 is candidate t1
    campaign N3
    > N3 is candidate t1
    deliver
    > N3 is leader t1
    > N1 is follower t1 of N3
    messages
    resume-disk N1
    messages
    > N1>N3 t1 append-reply match 1
    deliver
    status
    > N1 follower t1 of N3, commit 1, last 1:t1
    > N2 follower t1 of N3, commit 1, last 1:t1
    > N3 leader t1, commit 1, last 1:t1
"# }

story! { a_candidate_counts_its_own_vote_once_it_is_durable, r#"
    # N1 receives two votes of five early. Its own vote would be the third, but is not durable yet.
    nodes 5 pre_vote=off
    stall-disk N1
    campaign N1
    > N1 is candidate t1
    send N2>N1 t1 vote-reply
    send N3>N1 t1 vote-reply
    send N3>N1 t1 vote-reply
    status N1
    > N1 candidate t1, commit 0, last 0:t0
    sync-disk N1
    > N1 is leader t1
"# }

story! { a_vote_request_of_the_leaders_term_is_rejected_with_a_reply, r#"
    # N3 campaigns in the term of leader N1. The reply tells N3 that it has lost.
    nodes 3
    elect N1
    run 200ms
    send N3>N2 t1 vote
    messages N2>N3 vote-reply
    > N2>N3 t1 vote-reply rejected
"# }
