//! Conflicting logs (Raft §5.3).

use crate::story;

story! { a_repeated_append_does_not_truncate_the_log, r#"
    # N2 has entries 1 and 2. An append of 2 and 3 adds only 3. Repeated and shorter appends that
    # arrive later change nothing.
    nodes 3
    restore N2 term 1 log t1 t1=b
    send N1>N2 t1 append after 1:t1 commit 2 entries t1=b t1=c
    log N2
    > N2 t1=1:t1 t1=b t1=c
    send N1>N2 t1 append after 3:t1 commit 3 entries t1=d t1=e
    log N2
    > N2 t1=1:t1 t1=b t1=c t1=d t1=e
    send N1>N2 t1 append after 1:t1 commit 2 entries t1=b t1=c
    send N1>N2 t1 append after 1:t1 commit 2 entries t1=b
    log N2
    > N2 t1=1:t1 t1=b t1=c t1=d t1=e
    messages append-reply
    > N2>N1 t1 append-reply match 3
    > N2>N1 t1 append-reply match 5
    > N2>N1 t1 append-reply match 3
    > N2>N1 t1 append-reply match 3
"# }

story! { a_repeated_append_does_not_truncate_uncommitted_entries, r#"
    nodes 3
    restore N2 term 1 log t1 t1=b t1=c t1=d
    send N1>N2 t1 append after 1:t1 commit 0 entries t1=b
    log N2
    > N2 t1=1:t1 t1=b t1=c t1=d
    messages append-reply
    > N2>N1 t1 append-reply match 2
    send N1>N2 t1 append after 0:t0 commit 0
    log N2
    > N2 t1=1:t1 t1=b t1=c t1=d
"# }

story! { a_conflicting_entry_truncates_all_entries_after_it, r#"
    nodes 3
    restore N2 term 1 log t1=a t1=b t1=c t1=d t1=e
    send N1>N2 t2 append after 2:t1 commit 2 entries t1=c t2=y
    log N2
    > N2 t1=a t1=b t1=c t2=y
    status N2
    > N2 follower t2 of N1, commit 2, last 4:t2
"# }

story! { truncation_and_append_are_one_atomic_write, r#"
    # After a crash, N2 has either the old entries or the new ones, but never neither.
    nodes 3
    restore N2 term 1 log t1=a t1=b t1=c
    stall-disk N2
    send N1>N2 t2 append after 1:t1 commit 1 entries t2=x t2=y t2=z
    log N2
    > N2 t1=a t2=x t2=y t2=z
    crash N2
    restart N2
    log N2
    > N2 t1=a t1=b t1=c
    send N1>N2 t2 append after 1:t1 commit 1 entries t2=x t2=y t2=z
    crash N2 2
    restart N2
    log N2
    > N2 t1=a t2=x t2=y t2=z
"# }

story! { committed_entries_always_match, r#"
    # N2 has committed 4. An old append from before that deletes nothing, and N2 replies with its
    # commit index.
    nodes 3
    restore N2 term 1 commit 4 log t1 t1 t1 t1 t1
    send N1>N2 t1 append after 2:t1 commit 2
    messages append-reply
    > N2>N1 t1 append-reply match 4
    log N2
    > N2 t1=1:t1 t1=2:t1 t1=3:t1 t1=4:t1 t1=5:t1
    send N1>N2 t1 append after 1:t1 commit 2 entries t1*2
    log N2
    > N2 t1=1:t1 t1=2:t1 t1=3:t1 t1=4:t1 t1=5:t1
"# }

story! { a_conflict_takes_one_round_trip_per_term_instead_of_per_entry, r#"
    # N2 has many entries of terms 2 and 3, which leader N1 does not have.
    nodes 3 pre_vote=off
    restore N1 term 4 log t1*10 t4*20
    restore N2 term 3 log t1*10 t2*300 t3*300
    restore N3 term 4 log t1*10 t4*20
    campaign N1
    > N1 is candidate t5
    deliver vote N1>N3
    deliver vote-reply N3>N1
    > N1 is leader t5
    deliver append N1>N2
    messages append-reply N2>N1
    > N2>N1 t5 append-reply reject 30, hint 30:t2
    deliver append-reply N2>N1
    messages append N1>N2
    > N1>N2 t5 append after 10:t1, 21 entries, commit 0
    deliver append N1>N2
    messages append-reply N2>N1
    > N2>N1 t5 append-reply match 31
    deliver
    status
    > N1 leader t5, commit 31, last 31:t5
    > N2 follower t5 of N1, commit 31, last 31:t5
    > N3 follower t5 of N1, commit 31, last 31:t5
"# }

story! { an_append_of_an_older_term_is_rejected, r#"
    # The append of N1 is in flight when N2 votes for N3 in t2.
    nodes 3 pre_vote=off
    elect N1
    run 100ms
    hold N1>N2
    propose N1 x
    advance-clock * 1s
    campaign N3
    > N3 is candidate t2
    deliver vote N3>N2
    deliver append N1>N2
    log N2
    > N2 t1
    messages N2>N1
    > N2>N1 t2 heartbeat-reply round0
    deliver
    > N3 is leader t2
    > N1 is follower t2
    > N1: x superseded
    status
    > N1 follower t2 of N3, commit 2, last 2:t2
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
"# }

story! { a_sync_acknowledges_no_entries_appended_after_a_truncation, r#"
    # N3 appends 2..4 of t1. Then leader N2 truncates N3's log to 1 and appends 2 of t2. The first
    # sync covers only the truncated entries.
    nodes 5 pre_vote=off
    elect N1
    run 100ms
    stall-disk N3
    partition N1>N2 N1>N4 N1>N5
    propose N1 a b c
    deliver append N1>N3
    log N3
    > N3 t1 t1=a t1=b t1=c
    messages append-reply
    partition N1
    advance-clock N4 1s
    advance-clock N5 1s
    advance-clock N2 1s
    campaign N2
    > N2 is candidate t2
    hold N3
    deliver
    > N2 is leader t2
    deliver append N2>N3
    log N3
    > N3 t1 t2
    messages N3>N2 append-reply
    sync-disk N3
    messages N3>N2 append-reply
    resume-disk N3
    run 0ms
    messages N3>N2 append-reply
    > N3>N2 t2 append-reply match 2
    heal
    run 5s
    > N1 is follower t2 of N2
    > N1: a superseded
    > N1: b superseded
    > N1: c superseded
    log
    > N1 t1 t2
    > N2 t1 t2
    > N3 t1 t2
    > N4 t1 t2
    > N5 t1 t2
"# }
