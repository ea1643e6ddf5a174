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
    # N2 lacks the last entry, so only N1 can win.
    nodes 3
    elect N1
    crash N3
    narrow N1
    propose N1 x
    run 31200ms
    > N1 is follower t1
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
