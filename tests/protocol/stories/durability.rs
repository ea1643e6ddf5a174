//! Durability of acknowledged entries, and failed disks.

use crate::story;

story! { an_append_is_acknowledged_once_it_is_durable, r#"
    nodes 3
    elect N1
    run 100ms
    stall-disk N2
    partition N3
    propose N1 x
    deliver append
    messages append-reply
    # A heartbeat reply acknowledges no entries.
    run 150ms
    status N1
    > N1 leader t1, commit 1, last 2:t1
    # x was not acknowledged when the power fails. N2 receives it again once its disk responds.
    crash N2
    restart N2
    log N2
    > N2 t1
    resume-disk N2
    run 500ms
    > N1: x committed at 2
    > N3 is pre-candidate t1
"# }

story! { acknowledged_writes_survive_a_crash_of_all_nodes, r#"
    nodes 3
    elect N1
    propose N1 a
    run 150ms
    > N1: a committed at 2
    stall-disk N1
    stall-disk N2
    stall-disk N3
    propose N1 b
    run 100ms
    crash N1
    crash N2
    crash N3
    resume-disk N1 N2 N3
    restart *
    run 5s
    > N2 is pre-candidate t1
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    log
    > N1 t1 t1=a t2
    > N2 t1 t1=a t2
    > N3 t1 t1=a t2
"# }

story! { a_single_voter_applies_entries_once_they_are_durable, r#"
    nodes 1
    run 10ms
    > N1 is candidate t1
    > N1 is leader t1
    stall-disk N1
    propose N1 a
    status
    > N1 leader t1, commit 1, last 2:t1
    crash N1
    restart N1
    resume-disk N1
    run 1s
    > N1 is candidate t2
    > N1 is leader t2
    log N1
    > N1 t1 t2
"# }

story! { a_node_with_failed_storage_stops_participating, r#"
    nodes 3
    elect N1
    run 100ms
    propose N1 x
    read N1 r
    fail-disk N1
    > N1: read r refused: no leader
    > N1: x unknown
    > N1 is follower t1
    propose N1 y
    > N1: y refused: storage failed
    read N1 s
    > N1: read s refused: storage failed
    drop N1>N2 N1>N3
    run 5s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    status
    > N1 follower t1, commit 1, last 2:t1
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
"# }

story! { nothing_is_applied_before_the_term_of_its_commit_is_durable, r#"
    nodes 3
    restore N2 term 1 log t1=a
    stall-disk N2
    send N1>N2 t3 append after 1:t1 commit 1
    applied N2
    > N2 has applied 0:
    sync-disk N2
    applied N2
    > N2 has applied 1: a
"# }
