//! Log compaction (Raft §7).

use crate::story;

story! { the_last_log_position_of_an_empty_log_is_that_of_its_snapshot, r#"
    # N2 and N3 have only a snapshot up to 20:t7. N1 has more entries, but of an older term.
    nodes 3 tail=0
    restore N1 term 7 log t6*25
    restore N2 term 7 commit 20 log t7*20
    restore N3 term 7 commit 20 log t7*20
    run 1ms
    snapshot N2 N3
    log N2
    > N2 [20:t7] empty
    advance-clock * 1s
    campaign N1
    > N1 is pre-candidate t7
    deliver
    messages pre-vote-reply
    status N1
    > N1 pre-candidate t7, commit 0, last 25:t6
    campaign N2
    > N2 is pre-candidate t7
    deliver
    > N2 is candidate t8
    > N1 is follower t8
    > N2 is leader t8
    > N2 sends N1 a snapshot
    status
    > N1 follower t8 of N2, commit 0, last 25:t6
    > N2 leader t8, commit 21, last 21:t8, begins after 20:t7
    > N3 follower t8 of N2, commit 21, last 21:t8, begins after 20:t7
"# }

story! { trailing_entries_are_kept_for_followers_that_lag_slightly, r#"
    nodes 3 tail=2
    elect N1
    run 200ms
    propose N1 a
    run 50ms
    > N1: a committed at 2
    partition N3
    propose N1 b
    propose N1 c
    run 100ms
    > N1: b committed at 3
    > N1: c committed at 4
    snapshot N1
    log N1
    > N1 [2:t1] t1=b t1=c
    heal
    run 300ms
    status N3
    > N3 follower t1 of N1, commit 4, last 4:t1
"# }

story! { a_follower_that_is_away_for_some_seconds_needs_no_snapshot, r#"
    nodes 3 retention=10s
    elect N1
    run 200ms
    propose N1 a
    run 50ms
    > N1: a committed at 2
    partition N3
    run 2s
    > N3 is pre-candidate t1
    propose N1 b
    run 6s
    > N1: b committed at 3
    propose N1 c
    run 100ms
    > N1: c committed at 4
    snapshot N1
    log N1
    > N1 t1 t1=a t1=b t1=c
    heal
    run 300ms
    > N3 is follower t1 of N1
    status N3
    > N3 follower t1 of N1, commit 4, last 4:t1
"# }

story! { a_follower_that_is_away_for_too_long_receives_a_snapshot, r#"
    nodes 3 retention=10s
    elect N1
    run 200ms
    propose N1 a
    run 50ms
    > N1: a committed at 2
    partition N3
    run 2s
    > N3 is pre-candidate t1
    propose N1 b
    run 11s
    > N1: b committed at 3
    propose N1 c
    run 100ms
    > N1: c committed at 4
    snapshot N1
    log N1
    > N1 [3:t1] t1=c
    heal
    run 300ms
    > N3 is follower t1 of N1
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 4:t1
    status N3
    > N3 follower t1 of N1, commit 4, last 4:t1, begins after 4:t1
"# }

story! { an_append_before_the_snapshot_deletes_no_entries, r#"
    # N2 has entries 1 to 10 and a snapshot of 1 to 8. Old and overlapping appends arrive.
    nodes 3 tail=0
    restore * term 1 commit 8 log t1*10
    run 1ms
    snapshot N2
    log N2
    > N2 [8:t1] t1=9:t1 t1=10:t1
    crash N2
    restart N2
    status N2
    > N2 follower t1, commit 8, last 10:t1, begins after 8:t1
    send N1>N2 t1 append after 3:t1 commit 8
    send N1>N2 t1 append after 3:t1 commit 8 entries t1=4:t1 t1=5:t1
    send N1>N2 t1 append after 7:t1 commit 9 entries t1=8:t1 t1=9:t1 t1=10:t1
    messages append-reply
    > N2>N1 t1 append-reply match 8
    > N2>N1 t1 append-reply match 8
    > N2>N1 t1 append-reply match 10
    status N2
    > N2 follower t1 of N1, commit 9, last 10:t1, begins after 8:t1
    log N2
    > N2 [8:t1] t1=9:t1 t1=10:t1
    applied N2
    > N2 has applied 9: 1:t1 2:t1 3:t1 4:t1 5:t1 6:t1 7:t1 8:t1 9:t1
"# }

story! { the_log_is_kept_while_a_snapshot_is_sent, r#"
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    transfer-latency 500ms
    heal
    run 200ms
    > N1 sends N3 a snapshot
    propose N1 b
    propose N1 c
    run 100ms
    > N1: b committed at 3
    > N1: c committed at 4
    snapshot N1
    log N1
    > N1 [2:t1] t1=b t1=c
    run 500ms
    > N3 installs the snapshot of 2:t1
    status N3
    > N3 follower t1 of N1, commit 4, last 4:t1, begins after 2:t1
    applied N3
    > N3 has applied 4: a b c
    propose N1 d
    run 100ms
    > N1: d committed at 5
    snapshot N1
    log N1
    > N1 [5:t1] empty
"# }

story! { the_log_is_kept_until_the_follower_has_caught_up_after_its_snapshot, r#"
    # Entries are appended while the snapshot is sent. If the log were compacted now, N3 would need
    # another snapshot, which would take longer, and so on.
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    transfer-latency 500ms
    heal
    run 200ms
    > N1 sends N3 a snapshot
    propose N1 b
    propose N1 c
    run 100ms
    > N1: b committed at 3
    > N1: c committed at 4
    stall-disk N3
    run 500ms
    snapshot N1
    log N1
    > N1 [2:t1] t1=b t1=c
    resume-disk N3
    > N3 installs the snapshot of 2:t1
    run 100ms
    applied N3
    > N3 has applied 4: a b c
    propose N1 d
    run 100ms
    > N1: d committed at 5
    snapshot N1
    log N1
    > N1 [5:t1] empty
"# }

story! { entries_compacted_while_they_are_loaded_are_replaced_by_a_snapshot, r#"
    # N1 loads entries 2 and 3 from disk for N3. A snapshot covers them before they are loaded.
    nodes 3 tail=0 recent_bytes=1
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 50ms
    > N1: a committed at 2
    propose N1 b
    run 50ms
    > N1: b committed at 3
    load-latency 300ms
    heal
    run 150ms
    snapshot N1
    log N1
    > N1 [3:t1] empty
    run 1s
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 3:t1
    status N3
    > N3 follower t1 of N1, commit 3, last 3:t1, begins after 3:t1
    applied N3
    > N3 has applied 3: a b
"# }

story! { entries_compacted_before_they_are_loaded_are_replaced_by_a_snapshot, r#"
    nodes 3 tail=0 recent_bytes=1
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 50ms
    > N1: a committed at 2
    propose N1 b
    run 50ms
    > N1: b committed at 3
    load-latency 300ms late
    heal
    run 150ms
    snapshot N1
    run 1s
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 3:t1
    status N3
    > N3 follower t1 of N1, commit 3, last 3:t1, begins after 3:t1
    applied N3
    > N3 has applied 3: a b
"# }

story! { loaded_entries_up_to_the_start_of_the_log_are_discarded, r#"
    # The loaded entries start at 2, but the log meanwhile starts after 2.
    nodes 3 tail=1 recent_bytes=1
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 50ms
    > N1: a committed at 2
    propose N1 b
    run 50ms
    > N1: b committed at 3
    load-latency 300ms
    heal
    run 150ms
    snapshot N1
    log N1
    > N1 [2:t1] t1=b
    run 1s
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 3:t1
    status N3
    > N3 follower t1 of N1, commit 3, last 3:t1, begins after 3:t1
"# }

story! { lost_appends_of_compacted_entries_are_replaced_by_a_snapshot, r#"
    # N3 replies to heartbeats, but all appends to it are lost. N1 and N2 compact the entries.
    nodes 3 tail=0
    elect N1
    run 200ms
    hold N1>N3
    propose N1 a
    propose N1 b
    run 50ms
    > N1: a committed at 2
    > N1: b committed at 3
    drop append N1>N3
    heal
    snapshot N1
    log N1
    > N1 [3:t1] empty
    run 500ms
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 3:t1
    status N3
    > N3 follower t1 of N1, commit 3, last 3:t1, begins after 3:t1
    applied N3
    > N3 has applied 3: a b
"# }

story! { a_state_machine_that_lost_entries_applies_them_again_from_the_log, r#"
    nodes 3
    elect N1
    run 200ms
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1 N2 N3
    run 100ms
    status
    > N1 leader t1, commit 2, last 2:t1
    > N2 follower t1 of N1, commit 2, last 2:t1
    > N3 follower t1 of N1, commit 2, last 2:t1
    crash N2
    reset-applied N2 0
    restart N2
    run 100ms
    applied N2
    > N2 has applied 2: a
"# }

story! { a_state_machine_that_lost_compacted_entries_is_restored_from_the_snapshot, r#"
    nodes 3 tail=0
    elect N1
    run 200ms
    propose N1 a
    propose N1 b
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    snapshot N2
    propose N1 c
    run 100ms
    > N1: c committed at 4
    crash N2
    reset-applied N2 1
    restart N2
    run 100ms
    > N2 installs the snapshot of 3:t1
    applied N2
    > N2 has applied 4: a b c
    status N2
    > N2 follower t1 of N1, commit 4, last 4:t1, begins after 3:t1
"# }
