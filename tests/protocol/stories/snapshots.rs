//! Snapshots (Raft §7).

use crate::story;

story! { a_follower_that_needs_compacted_entries_receives_a_snapshot, r#"
    nodes 3 tail=1
    elect N1
    run 200ms
    partition N3
    propose N1 a
    propose N1 b
    propose N1 c
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    snapshot N1
    log N1
    > N1 [3:t1] t1=c
    status N1
    > N1 leader t1, commit 4, last 4:t1, begins after 3:t1
    heal
    run 300ms
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 4:t1
    status
    > N1 leader t1, commit 4, last 4:t1, begins after 3:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 follower t1 of N1, commit 4, last 4:t1, begins after 4:t1
    applied N3
    > N3 has applied 4: a b c
    propose N1 d
    run 100ms
    > N1: d committed at 5
    log
    > N1 [3:t1] t1=c t1=d
    > N2 t1 t1=a t1=b t1=c t1=d
    > N3 [4:t1] t1=d
"# }

story! { a_snapshot_older_than_the_state_machine_is_ignored, r#"
    # N3 receives the same snapshot again after it has applied further entries.
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    heal
    run 300ms
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 2:t1
    propose N1 b
    propose N1 c
    run 100ms
    > N1: b committed at 3
    > N1: c committed at 4
    applied N3
    > N3 has applied 4: a b c
    deliver-snapshot 1
    messages append-reply N3>N1
    > N3>N1 t1 append-reply match 4
    status N3
    > N3 follower t1 of N1, commit 4, last 4:t1, begins after 2:t1
    run 200ms
    applied N3
    > N3 has applied 4: a b c
    log N3
    > N3 [2:t1] t1=b t1=c
    # The same after a restart.
    crash N3
    restart N3
    deliver-snapshot 1
    run 200ms
    status N3
    > N3 follower t1 of N1, commit 4, last 4:t1, begins after 2:t1
    applied N3
    > N3 has applied 4: a b c
"# }

story! { a_snapshot_that_ends_within_the_log_keeps_the_entries_after_it, r#"
    # N3 has installed the snapshot of a and appended b, which is not committed. The snapshot
    # arrives again.
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    heal
    run 300ms
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 2:t1
    partition N2
    hold N3>N1
    propose N1 b
    deliver append N1>N3
    log N3
    > N3 [2:t1] t1=b
    deliver-snapshot 1
    log N3
    > N3 [2:t1] t1=b
    messages append-reply
    > N3>N1 t1 append-reply match 3
    > N3>N1 t1 append-reply match 2
    heal
    run 100ms
    > N1: b committed at 3
    status N3
    > N3 follower t1 of N1, commit 3, last 3:t1, begins after 2:t1
    applied N3
    > N3 has applied 3: a b
"# }

story! { entries_that_arrive_before_the_snapshot_are_kept, r#"
    # The entries are in flight when N1 takes a snapshot, learns that N3 lacks them, and sends the
    # snapshot. They arrive first. The snapshot then commits them.
    nodes 3 tail=0
    elect N1
    run 200ms
    hold N1>N3
    propose N1 a b
    propose N1 c
    deliver 1 append N1>N2
    deliver append-reply N2>N1
    > N1: a committed at 2
    > N1: b committed at 3
    snapshot N1
    send N1>N3 t1 append after 3:t1 commit 1
    deliver append-reply N3>N1
    send N1>N3 t1 append after 3:t1 commit 1
    deliver append-reply N3>N1
    > N1 sends N3 a snapshot
    deliver 2 append N1>N3
    status N3
    > N3 follower t1 of N1, commit 1, last 4:t1
    deliver-snapshot 1
    status N3
    > N3 follower t1 of N1, commit 3, last 4:t1
    log N3
    > N3 t1 t1=a t1=b t1=c
"# }

story! { a_snapshot_of_a_deposed_leader_is_ignored, r#"
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    transfer-latency 5s
    heal
    run 200ms
    > N1 sends N3 a snapshot
    # While the snapshot is in flight, N2 is elected.
    transfer-leadership N1 t N2
    deliver
    > N2 is candidate t2
    > N1 cancels its snapshot transfers
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    status
    > N1 follower t2 of N2, commit 3, last 3:t2, begins after 2:t1
    > N2 leader t2, commit 3, last 3:t2
    > N3 follower t2 of N2, commit 3, last 3:t2
    deliver-snapshot 1
    status N3
    > N3 follower t2 of N2, commit 3, last 3:t2
    log N3
    > N3 t1 t1=a t2
    propose N2 b
    run 6s
    > N2: b committed at 4
    status
    > N1 follower t2 of N2, commit 4, last 4:t2, begins after 2:t1
    > N2 leader t2, commit 4, last 4:t2
    > N3 follower t2 of N2, commit 4, last 4:t2
"# }

story! { a_follower_that_restarts_during_a_transfer_receives_a_new_snapshot, r#"
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    transfer-latency 1s
    heal
    run 500ms
    > N1 sends N3 a snapshot
    crash N3
    run 100ms
    restart N3
    run 600ms
    status N3
    > N3 follower t1 of N1, commit 1, last 1:t1
    run 1500ms
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 2:t1
    status N3
    > N3 follower t1 of N1, commit 2, last 2:t1, begins after 2:t1
    applied N3
    > N3 has applied 2: a
"# }

story! { a_follower_that_loses_an_installed_snapshot_receives_it_again, r#"
    # N3 acknowledges the snapshot, but crashes before the installation is durable.
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    stall-disk N3
    heal
    run 250ms
    > N1 sends N3 a snapshot
    status N3
    > N3 follower t1 of N1, commit 2, last 2:t1, begins after 2:t1
    applied N3
    > N3 has applied 1:
    crash N3
    log N3
    > N3 t1
    resume-disk N3
    restart N3
    run 500ms
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 2:t1
    status N3
    > N3 follower t1 of N1, commit 2, last 2:t1, begins after 2:t1
    applied N3
    > N3 has applied 2: a
    log N3
    > N3 [2:t1] empty
"# }

story! { a_failed_transfer_is_retried_when_the_peer_responds, r#"
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    transfer-latency 300ms
    heal
    run 200ms
    > N1 sends N3 a snapshot
    partition N1>N3
    run 500ms
    heal
    run 1s
    > N1 sends N3 a snapshot
    > N3 installs the snapshot of 2:t1
    status N3
    > N3 follower t1 of N1, commit 2, last 2:t1, begins after 2:t1
    applied N3
    > N3 has applied 2: a
"# }

story! { a_snapshot_replaces_the_configuration, r#"
    # Leader N2 adds N9, but replicates this to no other node. The others elect N1, which compacts
    # its log. N2 receives a snapshot with an older configuration than its own at index 3.
    nodes 3 tail=0
    elect N1
    run 200ms
    transfer-leadership N1 t N2
    deliver
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    partition N2
    change N2 c +N9-learner
    members N2
    > N2 at 3: N1+N2+N3+N9-learner
    run 3s
    > N3 is pre-candidate t2
    > N3 is candidate t3
    > N3 is leader t3
    > N2: c unknown
    > N2 is follower t2
    > N2 is pre-candidate t2
    propose N1 a
    run 100ms
    > N1: a committed at 4
    snapshot N3
    heal
    run 2s
    > N2 is follower t3 of N3
    > N3 sends N2 a snapshot
    > N2 installs the snapshot of 4:t3
    members
    > N1 at 0: N1+N2+N3
    > N2 at 0: N1+N2+N3
    > N3 at 0: N1+N2+N3
    log
    > N1 t1 t2 t3 t3=a
    > N2 [4:t3] empty
    > N3 [4:t3] empty
"# }

story! { a_node_without_a_configuration_takes_no_snapshot, r#"
    # N4 receives the log from its beginning, and applies a before it receives a configuration.
    nodes 3 append_bytes=1
    elect N1
    run 200ms
    propose N1 a
    run 100ms
    > N1: a committed at 2
    start N4
    change N1 c +N4-learner
    hold N1>N4
    run 100ms
    > N1: c committed at 3
    deliver N1>N4
    deliver N4>N1
    deliver 1 append N1>N4
    deliver N4>N1
    deliver 1 append N1>N4
    deliver N4>N1
    deliver 1 append N1>N4
    status N4
    > N4 follower t1 of N1, commit 2, last 2:t1
    members N4
    > N4 at 0: 
    snapshot N4
    > N4 cannot take a snapshot
    heal
    run 200ms
    members N4
    > N4 at 3: N1+N2+N3+N4-learner
    snapshot N4
    status N4
    > N4 follower t1 of N1, commit 3, last 3:t1
"# }

story! { a_late_reply_for_a_compacted_proposal_reports_unknown, r#"
    # x is forwarded, committed, applied and compacted before the reply arrives.
    nodes 3 tail=0
    elect N1
    run 200ms
    propose N2 x
    deliver propose
    hold N1>N2
    deliver append N1>N2
    deliver append-reply
    deliver commit N1>N2
    status N2
    > N2 follower t1 of N1, commit 2, last 2:t1
    propose N1 y
    deliver append N1>N2
    deliver append-reply
    > N1: y committed at 3
    deliver commit N1>N2
    snapshot N2
    log N2
    > N2 [3:t1] empty
    deliver propose-reply N1>N2
    > N2: x unknown
"# }

story! { a_proposal_covered_by_a_received_snapshot_is_reported_as_unknown, r#"
    # N2 knows the index of x, but the snapshot does not tell whether x is the entry there.
    nodes 3 tail=0
    elect N1
    run 200ms
    propose N2 x
    deliver propose
    deliver propose-reply
    drop append N1>N2
    partition N2
    run 50ms
    propose N1 y
    run 50ms
    > N1: y committed at 3
    snapshot N1
    heal
    run 200ms
    > N1 sends N2 a snapshot
    > N2: x unknown
    > N2 installs the snapshot of 3:t1
    status N2
    > N2 follower t1 of N1, commit 3, last 3:t1, begins after 3:t1
"# }

story! { late_replies_do_not_restart_a_transfer, r#"
    # During the transfer, N1 receives further rejections and old acknowledgements from N3.
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    transfer-latency 400ms
    heal
    hold N3>N1
    send N1>N3 t1 append after 1:t1 commit 1
    heal
    hold N3>N1
    run 110ms
    messages N3>N1
    > N3>N1 t1 append-reply match 1
    > N3>N1 t1 heartbeat-reply round0
    deliver 1 heartbeat-reply N3>N1
    run 5ms
    messages N3>N1
    > N3>N1 t1 append-reply match 1
    > N3>N1 t1 append-reply reject 2, hint 1:t1
    duplicate append-reply N3>N1
    deliver N3>N1
    > N1 sends N3 a snapshot
    send N1>N3 t1 append after 1:t1 commit 1
    deliver N3>N1
    progress N1
    > N2 active, match 2
    > N3 active, match 1, lagging, needs a snapshot
    run 300ms
    heal
    run 500ms
    > N3 installs the snapshot of 2:t1
    status N3
    > N3 follower t1 of N1, commit 2, last 2:t1, begins after 2:t1
"# }

story! { a_snapshot_of_a_newer_term_updates_the_term, r#"
    # N3 knew t2, but lost it in a crash. The snapshot is the first message that it receives.
    nodes 3 tail=0
    elect N1
    run 200ms
    partition N3
    transfer-leadership N1 t N2
    deliver
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    propose N2 a
    run 100ms
    > N2: a committed at 3
    snapshot N2
    stall-disk N3
    heal
    transfer-latency 5s
    run 300ms
    > N2 sends N3 a snapshot
    crash N3
    resume-disk N3
    restart N3
    partition N3
    status N3
    > N3 follower t1, commit 1, last 1:t1
    deliver-snapshot 1
    > N3 installs the snapshot of 3:t2
    status N3
    > N3 follower t2 of N2, commit 3, last 3:t2, begins after 3:t2
    applied N3
    > N3 has applied 3: a
"# }
