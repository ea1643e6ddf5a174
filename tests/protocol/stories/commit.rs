//! Commitment (Raft §5.3, §5.4.2).

use crate::story;

story! { figure_8_d_entries_of_an_older_term_are_not_committed_by_counting_replicas, r#"
    #      (a)     (b)             (c)             (d)
    #  N1  1 2     1 2             1 2 4 (leader)  1 3
    #  N2  1 2     1 2             1 2             1 3
    #  N3  1       1               1 2             1 3
    #  N4  1       1               1               1 3
    #  N5  1       1 3 (leader)    1 3 (crashed)   1 3 (leader)
    nodes 5 pre_vote=off append_bytes=1
    restore N1 term 2 vote N1 log t1 t2
    restore N2 term 2 vote N1 log t1 t2
    restore N3 term 3 vote N5 log t1
    restore N4 term 3 vote N5 log t1
    restore N5 term 3 vote N5 log t1 t3
    crash N5
    restore N1 term 3 log t1 t2
    partition N4
    campaign N1
    > N1 is candidate t4
    deliver vote
    deliver vote-reply
    > N1 is leader t4
    # Replicate 2:t2 to N3, and nothing after it.
    deliver append N1>N3
    deliver append-reply N3>N1
    deliver 1 append N1>N3
    deliver append-reply N3>N1
    log
    > N1 t1=1:t1 t2=2:t2 t4
    > N2 t1=1:t1 t2=2:t2
    > N3 t1=1:t1 t2=2:t2
    > N4 t1=1:t1
    > N5 t1=1:t1 t3=2:t3
    # A majority has 2:t2, but it is not committed.
    status N1
    > N1 leader t4, commit 0, last 3:t4
    # N5 can still be elected, because its last term is newer. It overwrites 2:t2.
    crash N1
    restart N5
    heal
    hold N1
    advance-clock * 2s
    campaign N5
    > N5 is candidate t4
    elect N5
    log N2 N3 N4 N5
    > N2 t1=1:t1 t3=2:t3 t5
    > N3 t1=1:t1 t3=2:t3 t5
    > N4 t1=1:t1 t3=2:t3 t5
    > N5 t1=1:t1 t3=2:t3 t5
    status N2 N3 N4 N5
    > N2 follower t5 of N5, commit 3, last 3:t5
    > N3 follower t5 of N5, commit 3, last 3:t5
    > N4 follower t5 of N5, commit 3, last 3:t5
    > N5 leader t5, commit 3, last 3:t5
"# }

story! { figure_8_e_an_entry_of_the_current_term_commits_all_preceding_entries, r#"
    nodes 5 pre_vote=off append_bytes=1
    restore N1 term 3 log t1 t2
    restore N2 term 3 log t1 t2
    restore N3 term 3 log t1
    restore N4 term 3 log t1
    restore N5 term 3 vote N5 log t1 t3
    crash N5
    partition N4
    elect N1
    status N1 N2 N3
    > N1 leader t4, commit 3, last 3:t4
    > N2 follower t4 of N1, commit 3, last 3:t4
    > N3 follower t4 of N1, commit 3, last 3:t4
    # N5 can no longer be elected, because N2 and N3 have 3:t4.
    crash N1
    restart N5
    heal
    hold N1
    advance-clock * 2s
    campaign N5
    > N5 is candidate t4
    deliver
    campaign N5
    > N5 is candidate t5
    deliver
    status N2 N3 N4 N5
    > N2 follower t5, commit 3, last 3:t4
    > N3 follower t5, commit 3, last 3:t4
    > N4 follower t5, commit 0, last 1:t1
    > N5 candidate t5, commit 0, last 2:t3
"# }

story! { a_majority_with_entries_of_an_older_term_commits_nothing, r#"
    # N1 was the leader of t1 and has 100 entries; N2 and N3 have 50. N2 was the leader of t2 and
    # appended 51:t2 to its own log only.
    nodes 3 pre_vote=off append_bytes=1
    restore N1 term 2 log t1*100
    restore N2 term 2 vote N2 log t1*50 t2
    restore N3 term 2 vote N2 log t1*50
    # N1 is elected in t3 and replicates 51..100 to N3, but not its own entry 101.
    hold N2
    campaign N1
    > N1 is candidate t3
    deliver vote N1>N3
    deliver vote-reply
    > N1 is leader t3
    deliver append N1>N3
    deliver append-reply
    deliver 1 append N1>N3
    deliver append-reply
    deliver 49 append N1>N3
    deliver append-reply N3>N1
    status N1 N3
    > N1 leader t3, commit 0, last 101:t3
    > N3 follower t3 of N1, commit 0, last 100:t1
    # Nothing is committed, so N2 can be elected in t4: 51:t2 is more up to date than 100:t1.
    hold N1
    heal N2-N3
    advance-clock * 2s
    campaign N2
    > N2 is candidate t3
    elect N2
    log N3
    > N3 t1=1:t1 t1=2:t1 t1=3:t1 t1=4:t1 t1=5:t1 t1=6:t1 t1=7:t1 t1=8:t1 t1=9:t1 t1=10:t1 t1=11:t1 t1=12:t1 t1=13:t1 t1=14:t1 t1=15:t1 t1=16:t1 t1=17:t1 t1=18:t1 t1=19:t1 t1=20:t1 t1=21:t1 t1=22:t1 t1=23:t1 t1=24:t1 t1=25:t1 t1=26:t1 t1=27:t1 t1=28:t1 t1=29:t1 t1=30:t1 t1=31:t1 t1=32:t1 t1=33:t1 t1=34:t1 t1=35:t1 t1=36:t1 t1=37:t1 t1=38:t1 t1=39:t1 t1=40:t1 t1=41:t1 t1=42:t1 t1=43:t1 t1=44:t1 t1=45:t1 t1=46:t1 t1=47:t1 t1=48:t1 t1=49:t1 t1=50:t1 t2=51:t2 t4
    status
    > N1 leader t3, commit 0, last 101:t3
    > N2 leader t4, commit 52, last 52:t4
    > N3 follower t4 of N2, commit 52, last 52:t4
"# }

story! { an_entry_of_the_current_term_on_a_majority_prevents_the_other_election, r#"
    nodes 3 pre_vote=off
    restore N1 term 2 log t1*100
    restore N2 term 2 vote N2 log t1*50 t2
    restore N3 term 2 vote N2 log t1*50
    hold N2
    elect N1
    status N1 N3
    > N1 leader t3, commit 101, last 101:t3
    > N3 follower t3 of N1, commit 101, last 101:t3
    hold N1
    heal N2-N3
    advance-clock * 2s
    campaign N2
    > N2 is candidate t3
    campaign N2
    > N2 is candidate t4
    deliver
    status N2 N3
    > N2 candidate t4, commit 0, last 51:t2
    > N3 follower t4, commit 101, last 101:t3
    heal
    run 5s
    > N1 is follower t3
    > N3 is candidate t5
    > N2 is follower t5
    > N3 is leader t5
    status
    > N1 follower t5 of N3, commit 102, last 102:t5
    > N2 follower t5 of N3, commit 102, last 102:t5
    > N3 leader t5, commit 102, last 102:t5
"# }

story! { a_follower_commits_only_entries_known_to_match, r#"
    # 10:t1 on N1 was never committed; leader N2 has another entry 10. An append that matches up to
    # 9 commits 9 only, even if the leader's commit index is 11.
    nodes 3
    restore N1 term 1 log t1*10
    send N2>N1 t2 append after 9:t1 commit 11
    status N1
    > N1 follower t2 of N2, commit 9, last 10:t1
    # A heartbeat commits nothing beyond the log. It shows that N1 has lost entries.
    send N2>N1 t2 heartbeat commit 11
    status N1
    > N1 follower t2 of N2, commit 9, last 10:t1, recovering up to 11:t2
"# }

story! { a_heartbeat_commits_only_entries_known_to_match, r#"
    nodes 3 pre_vote=off
    restore N1 term 1 log t1*10
    restore N2 term 1 log t1*9
    restore N3 term 1 log t1*9
    partition N1
    elect N2
    propose N2 y
    deliver
    > N2: y committed at 11
    status N2
    > N2 leader t2, commit 11, last 11:t2
    # N1 is reconnected. The first heartbeats arrive before any append.
    heal
    run 100ms
    messages heartbeat N2>N1
    > N2>N1 t2 heartbeat commit 0, round0
    deliver heartbeat
    status N1
    > N1 follower t2 of N2, commit 0, last 10:t1
    run 1s
    log N1
    > N1 t1=1:t1 t1=2:t1 t1=3:t1 t1=4:t1 t1=5:t1 t1=6:t1 t1=7:t1 t1=8:t1 t1=9:t1 t2 t2=y
    status N1
    > N1 follower t2 of N2, commit 11, last 11:t2
"# }

story! { a_new_leader_assumes_no_replicated_entries, r#"
    # The other logs are empty, so nothing is committed until N1 has replies.
    nodes 3 pre_vote=off
    restore N1 term 1 log t1*5
    campaign N1
    > N1 is candidate t2
    deliver vote
    deliver vote-reply
    > N1 is leader t2
    status N1
    > N1 leader t2, commit 0, last 6:t2
    deliver append
    deliver append-reply
    status N1
    > N1 leader t2, commit 0, last 6:t2
    deliver
    status
    > N1 leader t2, commit 6, last 6:t2
    > N2 follower t2 of N1, commit 6, last 6:t2
    > N3 follower t2 of N1, commit 6, last 6:t2
"# }

story! { a_leader_counts_its_own_entries_only_once_they_are_durable, r#"
    nodes 3
    elect N1
    run 100ms
    stall-disk N1
    propose N1 x
    partition N3
    deliver append
    deliver append-reply
    # x is durable on N2 only, which is one of three.
    status N1
    > N1 leader t1, commit 1, last 2:t1
    sync-disk N1
    > N1: x committed at 2
"# }

story! { an_entry_committed_by_others_is_applied_once_it_is_durable_locally, r#"
    nodes 3
    elect N1
    run 100ms
    stall-disk N1
    propose N1 x
    deliver
    # x is committed by N2 and N3. N1 replies once its own copy is durable.
    status
    > N1 leader t1, commit 2, last 2:t1
    > N2 follower t1 of N1, commit 2, last 2:t1
    > N3 follower t1 of N1, commit 2, last 2:t1
    sync-disk N1
    > N1: x committed at 2
"# }
