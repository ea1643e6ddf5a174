//! A leader that is heard, but cannot commit.

use crate::story;

story! { a_leader_whose_commands_are_lost_resigns, r#"
    nodes 3
    elect N1
    narrow N1
    # An idle leader has nothing to commit.
    run 1min
    propose N1 x
    run 31s
    run 1s
    > N1 is follower t1
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1: x superseded
    propose N2 y
    run 50ms
    > N2: y committed at 3
"# }

story! { a_leader_whose_only_quorum_has_a_hung_disk_resigns, r#"
    nodes 5
    elect N1
    stall-disk N2
    partition N1 | N4 N5
    propose N1 x
    run 31s
    > N5 is pre-candidate t1
    > N4 is pre-candidate t1
    run 3s
    > N1 is follower t1
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N4 is follower t2
    > N5 is follower t2
    > N3 is leader t2
    > N1: x committed at 2
"# }

story! { a_leader_stays_while_a_follower_stores_further_entries, r#"
    # N2 needs a minute to catch up, and nothing is committed meanwhile.
    nodes 3
    elect N1
    stall-disk N2
    propose N1 a
    propose N1 b
    run 50ms
    > N1: a committed at 2
    > N1: b committed at 3
    crash N3
    propose N1 c
    run 25s
    sync-disk N2
    run 25s
    sync-disk N2
    run 25s
    sync-disk N2
    run 50ms
    > N1: c committed at 4
"# }

story! { a_leader_stays_during_a_long_snapshot_transfer, r#"
    nodes 3 tail=0
    transfer-latency 2min
    elect N1
    crash N2
    propose N1 a
    run 50ms
    > N1: a committed at 2
    snapshot N1
    restart N2
    crash N3
    propose N1 b
    run 2min
    > N1 sends N2 a snapshot
    run 1s
    > N2 installs the snapshot of 2:t1
    > N1: b committed at 3
"# }

story! { the_leader_of_two_voters_stays, r#"
    nodes 2
    elect N1
    stall-disk N2
    propose N1 x
    run 2min
    resume-disk N2
    run 50ms
    > N1: x committed at 2
"# }

story! { a_leader_that_has_resigned_lets_the_others_try_first, r#"
    # N3 fails just after the poll. N2 lacks the last entry, so only N1 can win.
    nodes 3
    elect N1
    narrow N1
    propose N1 x
    run 31200ms
    > N1 is follower t1
    crash N3
    heal
    run 2800ms
    > N2 is pre-candidate t1
    > N1: x unknown
    run 1500ms
    > N1 is pre-candidate t1
    > N1 is candidate t2
    > N2 is follower t2
    > N1 is leader t2
"# }

story! { its_priority_brings_the_leadership_back_only_after_minutes, r#"
    nodes 3
    elect N1
    change N1 c N1=priority:5
    run 50ms
    > N1: c committed at 2
    narrow N1
    propose N1 x
    run 32s
    > N1 is follower t1
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1: x superseded
    heal
    run 295s
    run 20s
    > N1 is candidate t3
    > N3 is follower t3
    > N1 is leader t3
"# }

story! { a_leader_sits_out_longer_until_a_voter_with_a_long_timeout_has_noticed, r#"
    # N3 gives a leader up after 5 s. Until then, N2 can help only N1 to a majority.
    nodes 3
    config N3 election=10s
    elect N1
    narrow N1
    propose N1 x
    run 2min
    > N1 is follower t1
    > N2 is pre-candidate t1
    > N1: x unknown
    > N1 is pre-candidate t1
    > N1 is candidate t2
    > N2 is follower t2
    > N1 is leader t2
    > N1 is follower t2
    > N2 is pre-candidate t2
    > N3 is pre-candidate t2
    > N3 is candidate t3
    > N2 is follower t3
    > N3 is leader t3
    propose N2 y
    run 50ms
    > N2: y committed at 3
"# }

story! { a_leader_stays_while_its_only_follower_has_no_majority, r#"
    nodes 3
    elect N1
    crash N3
    narrow N1
    propose N1 x
    run 2min
    read N1 r
    heal
    run 200ms
    > N1: read r served at 1
    > N1: x committed at 2
"# }

story! { a_leader_serves_reads_while_all_disks_hang, r#"
    nodes 3
    elect N1
    stall-disk N1 N2 N3
    propose N1 x
    run 2min
    read N1 r
    run 10ms
    > N1: read r served at 1
    resume-disk N1 N2 N3
    run 10ms
    > N1: x committed at 2
"# }

story! { a_leader_with_a_hung_disk_stays_until_the_others_can_elect_one, r#"
    # N2 has a better disk, but no majority until N3 returns.
    nodes 3
    elect N1
    crash N3
    stall-disk N1
    propose N1 x
    run 1min
    read N1 r
    run 10ms
    > N1: read r served at 1
    restart N3
    run 300ms
    > N1 is follower t1
    > N2 is candidate t2
    > N2 is leader t2
"# }

story! { a_leader_with_a_stalled_disk_counts_no_voter_whose_disk_hangs_too, r#"
    nodes 3 stall-disk=200ms
    elect N1
    stall-disk N1 N3
    propose N1 x
    run 1min
    read N1 r
    run 10ms
    > N1: read r served at 1
    resume-disk N3
    run 200ms
    > N1 is follower t1
    > N3 is candidate t2
    > N3 is leader t2
"# }

story! { a_voter_in_a_later_term_counts_for_a_successor, r#"
    nodes 5
    elect N1
    crash N5
    partition N1-N4
    send N5>N4 t7 vote-reply
    narrow N1
    propose N1 x
    run 40s
    > N4 is pre-candidate t7
    > N1 is follower t1
    > N3 is pre-candidate t1
    > N3 is follower t7
    > N2 is pre-candidate t1
    > N3 is pre-candidate t7
    > N2 is follower t7
    > N3 is candidate t8
    > N4 is follower t8
    > N3 is leader t8
    > N1: x superseded
"# }

story! { a_reply_deposes_a_leader_only_while_it_polls, r#"
    nodes 3
    elect N1
    crash N3
    narrow N1
    propose N1 x
    run 30s
    send N2>N1 t1 poll-reply
    run 2s
    send N2>N1 t1 poll-reply
    > N1 is follower t1
"# }

story! { a_late_reply_to_a_poll_deposes_no_leader_that_commits_again, r#"
    nodes 3
    elect N1
    crash N3
    stall-disk N2
    propose N1 x
    run 32050ms
    resume-disk N2
    deliver
    > N1: x committed at 2
    send N2>N1 t1 poll-reply
    status N1
    > N1 leader t1, commit 2, last 2:t1
"# }
