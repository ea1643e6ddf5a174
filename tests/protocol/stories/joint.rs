//! Joint consensus (Raft §6).

use crate::story;

story! { a_joint_configuration_is_committed_by_majorities_of_both_configurations, r#"
    # {N1 N2 N3} changes to {N1 N4 N5}. Only N4 receives the joint entry before N1 crashes.
    nodes 3
    elect N1
    run 200ms
    start N4 N5
    change N1 c +N4-learner +N5-learner
    run 500ms
    > N1: c committed at 2
    change N1 d N4=voter N5=voter N2=learner N3=learner force
    hold N1>N2 N1>N3 N1>N5
    run 1ms
    crash N1
    drop N1>N2 N1>N3 N1>N5
    heal
    members N4 N5
    > N4 at 3: N1+N2-leaving+N3-leaving+N4-joining+N5-joining
    > N5 at 2: N1+N2+N3+N4-learner+N5-learner
    # N4 needs majorities of both configurations: N2, N3 and one of N1, N5.
    advance-clock * 1s
    partition N2
    partition N3
    campaign N4
    > N4 is pre-candidate t1
    deliver
    status
    > N1 down
    > N2 follower t1 of N1, commit 2, last 2:t1
    > N3 follower t1 of N1, commit 2, last 2:t1
    > N4 pre-candidate t1, commit 2, last 3:t1
    > N5 follower t1 of N1, commit 2, last 2:t1
    # With N2 and N3, N4 has two of {N1 N2 N3} and two of {N1 N4 N5}.
    heal
    elect N4
    log
    > N1 t1 t1:N1+N2+N3+N4-learner+N5-learner t1:N1+N2-leaving+N3-leaving+N4-joining+N5-joining
    > N2 t1 t1:N1+N2+N3+N4-learner+N5-learner t1:N1+N2-leaving+N3-leaving+N4-joining+N5-joining t2 t2:N1+N2-learner+N3-learner+N4+N5
    > N3 t1 t1:N1+N2+N3+N4-learner+N5-learner t1:N1+N2-leaving+N3-leaving+N4-joining+N5-joining t2 t2:N1+N2-learner+N3-learner+N4+N5
    > N4 t1 t1:N1+N2+N3+N4-learner+N5-learner t1:N1+N2-leaving+N3-leaving+N4-joining+N5-joining t2 t2:N1+N2-learner+N3-learner+N4+N5
    > N5 t1 t1:N1+N2+N3+N4-learner+N5-learner t1:N1+N2-leaving+N3-leaving+N4-joining+N5-joining t2 t2:N1+N2-learner+N3-learner+N4+N5
    run 3s
    status
    > N1 down
    > N2 follower t2 of N4, commit 5, last 5:t2
    > N3 follower t2 of N4, commit 5, last 5:t2
    > N4 leader t2, commit 5, last 5:t2
    > N5 follower t2 of N4, commit 5, last 5:t2
    members
    > N1 down
    > N2 at 5: N1+N2-learner+N3-learner+N4+N5
    > N3 at 5: N1+N2-learner+N3-learner+N4+N5
    > N4 at 5: N1+N2-learner+N3-learner+N4+N5
    > N5 at 5: N1+N2-learner+N3-learner+N4+N5
"# }

story! { the_next_leader_completes_a_committed_joint_configuration, r#"
    nodes 4
    elect N1
    run 200ms
    hold N1>N2 N1>N3 N1>N4
    change N1 c -N4 force
    deliver append N1>N2 N1>N3
    deliver append-reply
    log N1
    > N1 t1 t1:N1+N2+N3+N4-leaving t1:N1+N2+N3
    # The joint configuration is committed. N1 has appended the final one, but not replicated it.
    crash N1
    heal
    run 3s
    > N4 is pre-candidate t1
    > N4 is candidate t2
    > N4 is leader t2
    > N3 is candidate t3
    > N3 is leader t3
    > N4 is follower t3
    members
    > N1 down
    > N2 at 3: N1+N2+N3, removed N4
    > N3 at 3: N1+N2+N3, removed N4
    > N4 at 3: N1+N2+N3, removed N4
    log N2
    > N2 t1 t1:N1+N2+N3+N4-leaving t1:N1+N2+N3 t2 t3
    status
    > N1 down
    > N2 follower t3 of N3, commit 5, last 5:t3
    > N3 leader t3, commit 5, last 5:t3
    > N4 follower t3, commit 4, last 4:t2
"# }

story! { an_unreplicated_joint_configuration_is_discarded, r#"
    nodes 3
    elect N1
    run 200ms
    partition N1
    change N1 c -N3 force
    run 3s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1: c unknown
    > N1 is follower t1
    > N1 is pre-candidate t1
    heal
    run 2s
    > N1 is follower t2 of N3
    log
    > N1 t1 t2
    > N2 t1 t2
    > N3 t1 t2
    members
    > N1 at 0: N1+N2+N3
    > N2 at 0: N1+N2+N3
    > N3 at 0: N1+N2+N3
"# }

story! { the_new_leader_completes_the_joint_configuration_after_a_transfer, r#"
    nodes 3
    elect N1
    run 200ms
    hold N1>N2 N1>N3
    change N1 c -N3 force
    transfer-leadership N1 t N2
    heal
    run 500ms
    > N2 is candidate t2
    > N1: c unknown
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    members
    > N1 at 4: N1+N2, removed N3
    > N2 at 4: N1+N2, removed N3
    > N3 at 4: N1+N2, removed N3
    run 2s
    status
    > N1 follower t2 of N2, commit 4, last 4:t2
    > N2 leader t2, commit 4, last 4:t2
    > N3 follower t2, commit 4, last 4:t2
"# }

story! { reads_do_not_wait_for_a_removed_voter, r#"
    # N2 does not reply to the read. After N2 is removed, N1 is a quorum by itself.
    nodes 2
    elect N1
    run 200ms
    hold N2>N1
    read N1 r
    hold N1>N2
    change N1 c -N2 force
    deliver append N1>N2
    deliver append-reply N2>N1
    > N1: c committed at 3
    run 100ms
    > N1: read r served at 1
    members N1
    > N1 at 3: N1, removed N2
    run 300ms
    propose N1 x
    > N1: x committed at 4
"# }
