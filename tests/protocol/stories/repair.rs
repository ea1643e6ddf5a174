//! Recovery of a log with detected corruption (Protocol-Aware Recovery, FAST '18).

use crate::story;

story! { a_corrupt_node_receives_its_acknowledged_entries_again, r#"
    nodes 3
    elect N1
    run 200ms
    propose N1 a b c d
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    crash N2
    corrupt N2 2
    restart N2
    status N2
    > N2 follower t1, commit 2, last 2:t1, recovering up to 5:t1
    run 300ms
    status N2
    > N2 follower t1 of N1, commit 5, last 5:t1
    log N2
    > N2 t1 t1=a t1=b t1=c t1=d
    applied N2
    > N2 has applied 5: a b c d
"# }

story! { a_corrupt_node_votes_only_for_logs_as_complete_as_its_own_was, r#"
    # N1 and N2 have a to d. N2 loses them while N1 is down. N3 must not be elected.
    nodes 3
    elect N1
    run 200ms
    partition N3
    propose N1 a b c d
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    crash N1
    crash N2
    corrupt N2 1
    restart N2
    heal
    run 20s
    > N3 is pre-candidate t1
    status
    > N1 down
    > N2 follower t1, commit 1, last 1:t1, recovering up to 5:t1
    > N3 pre-candidate t1, commit 1, last 1:t1
    restart N1
    run 4s
    > N1 is pre-candidate t1
    > N1 is candidate t2
    > N3 is follower t2
    > N1 is leader t2
    status
    > N1 leader t2, commit 6, last 6:t2
    > N2 follower t2 of N1, commit 6, last 6:t2
    > N3 follower t2 of N1, commit 6, last 6:t2
    log N2 N3
    > N2 t1 t1=a t1=b t1=c t1=d t2
    > N3 t1 t1=a t1=b t1=c t1=d t2
"# }

story! { a_corrupt_node_does_not_become_leader, r#"
    # N2 has lost d, and N3 never received a to d.
    nodes 3 pre_vote=off
    elect N1
    run 200ms
    partition N3
    propose N1 a b c d
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    crash N1
    crash N2
    corrupt N2 4
    restart N2
    heal
    campaign N2
    deliver
    status N2 N3
    > N2 follower t1 of N1, commit 4, last 4:t1, recovering up to 5:t1
    > N3 follower t1 of N1, commit 1, last 1:t1
    run 10s
    > N3 is candidate t2
    > N3 is candidate t3
    > N3 is candidate t4
    > N3 is candidate t5
    > N3 is candidate t6
    > N3 is candidate t7
    > N3 is candidate t8
    status N2
    > N2 follower t8, commit 4, last 4:t1, recovering up to 5:t1
    log N3
    > N3 t1
"# }

story! { a_longer_log_of_an_older_term_does_not_get_the_vote_of_a_corrupt_node, r#"
    nodes 3 pre_vote=off
    restore N1 term 2 log t1*3 t2*2
    restore N2 term 2 log t1*3 t2*2
    restore N3 term 2 log t1*9
    crash N2
    corrupt N2 1
    restart N2
    campaign N3
    > N3 is candidate t3
    deliver
    status N2 N3
    > N2 follower t3, commit 0, last 1:t1, recovering up to 5:t2
    > N3 candidate t3, commit 0, last 9:t1
    elect N1
    > N3 is follower t4
    status
    > N1 leader t4, commit 6, last 6:t4
    > N2 follower t4 of N1, commit 6, last 6:t4
    > N3 follower t4 of N1, commit 6, last 6:t4
    log N2
    > N2 t1=1:t1 t1=2:t1 t1=3:t1 t2=4:t2 t2=5:t2 t4
"# }

story! { one_intact_log_is_enough_to_elect_a_leader, r#"
    nodes 3
    elect N1
    run 200ms
    propose N1 a b c d
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    crash N1
    crash N2
    crash N3
    corrupt N1 3
    corrupt N2 2
    restart *
    run 30s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N1 is follower t2
    > N3 is leader t2
    status
    > N1 follower t2 of N3, commit 6, last 6:t2
    > N2 follower t2 of N3, commit 6, last 6:t2
    > N3 leader t2, commit 6, last 6:t2
    log N1 N2
    > N1 t1 t1=a t1=b t1=c t1=d t2
    > N2 t1 t1=a t1=b t1=c t1=d t2
"# }

story! { without_an_intact_log_no_leader_is_elected, r#"
    nodes 3
    elect N1
    run 200ms
    propose N1 a b c d
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    crash N1
    crash N2
    crash N3
    corrupt N1 3
    corrupt N2 2
    corrupt N3 4
    restart *
    run 1min
    status
    > N1 follower t1, commit 3, last 3:t1, recovering up to 5:t1
    > N2 follower t1, commit 2, last 2:t1, recovering up to 5:t1
    > N3 follower t1, commit 4, last 4:t1, recovering up to 5:t1
"# }

story! { uncommitted_entries_need_not_be_recovered, r#"
    # N1 has lost x and y, which no other node has. The others continue without them.
    nodes 3
    elect N1
    run 200ms
    partition N1
    propose N1 x y
    run 50ms
    crash N1
    corrupt N1 1
    restart N1
    status N1
    > N1 follower t1, commit 1, last 1:t1, recovering up to 3:t1
    run 4s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    propose N2 z
    heal
    run 500ms
    > N2: z committed at 3
    > N1 is follower t2 of N3
    status
    > N1 follower t2 of N3, commit 3, last 3:t2
    > N2 follower t2 of N3, commit 3, last 3:t2
    > N3 leader t2, commit 3, last 3:t2
    log
    > N1 t1 t2 t2=z
    > N2 t1 t2 t2=z
    > N3 t1 t2 t2=z
"# }

story! { a_corrupt_single_voter_needs_manual_recovery, r#"
    nodes 1
    run 10ms
    > N1 is candidate t1
    > N1 is leader t1
    propose N1 a b
    > N1: a committed at 2
    > N1: b committed at 3
    run 10ms
    crash N1
    corrupt N1 2
    restart N1
    run 1min
    status
    > N1 follower t1, commit 2, last 2:t1, recovering up to 3:t1
"# }

story! { a_corrupt_node_can_recover_from_a_snapshot, r#"
    nodes 3 tail=0
    elect N1
    run 200ms
    propose N1 a b
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    crash N2
    corrupt N2 1
    propose N1 c
    run 100ms
    > N1: c committed at 4
    snapshot N1
    restart N2
    run 500ms
    > N1 sends N2 a snapshot
    > N2 installs the snapshot of 4:t1
    status N2
    > N2 follower t1 of N1, commit 4, last 4:t1, begins after 4:t1
    applied N2
    > N2 has applied 4: a b c
"# }

story! { a_disk_that_was_replaced_by_an_empty_one_is_detected, r#"
    # N2 restarts with an empty disk. It notices even without proposals, and receives the entries
    # again. In a real group, the transport refuses an empty disk.
    nodes 3
    elect N1
    run 200ms
    propose N1 a b
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    restore N2 term 0
    run 150ms
    status N2
    > N2 follower t1 of N1, commit 3, last 3:t1
    partition N3
    propose N1 c
    run 50ms
    > N1: c committed at 4
    status N1
    > N1 leader t1, commit 4, last 4:t1
"# }
