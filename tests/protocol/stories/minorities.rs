//! Membership changes while a minority of the voters has failed.

use crate::story;

story! { a_voter_that_never_answered_the_leader_counts_as_failed, r#"
    nodes 3
    crash N3
    elect N1
    run 10ms
    # {N1 N3} could not make progress.
    change N1 c -N2
    run 2s
    > N1: c refused: too few of the new voters are running, so the group would stop; start them first, or force the change
    propose N1 x
    run 1min
    > N1: x committed at 3
    members N1
    > N1 at 0: N1+N2+N3
    status
    > N1 leader t1, commit 3, last 3:t1
    > N2 follower t1 of N1, commit 3, last 3:t1
    > N3 down
"# }

story! { a_new_leader_counts_inactive_voters_as_failed, r#"
    nodes 5
    elect N1
    run 200ms
    start N6
    partition N6
    change N1 c +N6 -N2 -N3
    run 100ms
    > N1: c committed at 2
    crash N4
    crash N5
    run 2s
    heal N6
    run 1s
    members N1
    > N1 at 2: N1+N2-retiring+N3-retiring+N4+N5+N6-promoting
    transfer-leadership N1 t N2
    run 1min
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    # The replacement stays pending, because {N1 N4 N5 N6} could not make progress.
    members N2
    > N2 at 2: N1+N2-retiring+N3-retiring+N4+N5+N6-promoting
    propose N2 x
    run 100ms
    > N2: x committed at 5
    status
    > N1 follower t2 of N2, commit 5, last 5:t2
    > N2 leader t2, commit 5, last 5:t2
    > N3 follower t2 of N2, commit 5, last 5:t2
    > N4 down
    > N5 down
    > N6 follower t2 of N2, commit 5, last 5:t2
    # Once another voter works, the replacement is completed.
    restart N4
    run 2s
    > N6 is candidate t3
    > N6 is leader t3
    > N2 is follower t3
    members N2
    > N2 at 8: N1+N4+N5+N6, removed N2+N3
"# }

story! { a_voter_with_a_stalled_disk_counts_as_failed, r#"
    nodes 3
    elect N1
    run 200ms
    stall-disk N3
    propose N1 a
    run 1min
    > N1: a committed at 2
    # N3 replies to every heartbeat, but makes no entry durable.
    progress N1
    > N2 active, match 2
    > N3 active, match 1, lagging
    change N1 c -N2
    > N1: c refused: too few of the new voters are running, so the group would stop; start them first, or force the change
    run 2s
    propose N1 x
    run 1min
    > N1: x committed at 3
    status
    > N1 leader t1, commit 3, last 3:t1
    > N2 follower t1 of N1, commit 3, last 3:t1
    > N3 follower t1 of N1, commit 3, last 3:t1
"# }

story! { a_stalled_disk_in_an_idle_group_is_detected_before_the_voters_change, r#"
    nodes 3
    elect N1
    run 200ms
    stall-disk N3
    run 1min
    progress N1
    > N2 active, match 1
    > N3 active, match 1
    change N1 c -N2
    run 50ms
    # No joint configuration was appended that would bind the next leader.
    members N1
    > N1 at 0: N1+N2+N3
    crash N1
    restart N1
    run 5s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N2 is pre-candidate t1
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N3 is follower t2 of N2
    members
    > N1 at 0: N1+N2+N3
    > N2 at 0: N1+N2+N3
    > N3 at 0: N1+N2+N3
    status
    > N1 follower t2 of N2, commit 3, last 3:t2
    > N2 leader t2, commit 3, last 3:t2
    > N3 follower t2 of N2, commit 3, last 3:t2
"# }

story! { a_learner_with_a_stalled_disk_is_not_promoted, r#"
    nodes 3
    elect N1
    run 200ms
    start N4
    change N1 c +N4-learner
    run 500ms
    > N1: c committed at 2
    stall-disk N4
    change N1 d N4=voter
    run 2s
    > N1: d refused: learner 4 does not answer, or has not caught up with the leader; try again when it has
    members N1
    > N1 at 2: N1+N2+N3+N4-learner
    progress N1
    > N2 active, match 3
    > N3 active, match 3
    > N4 active, match 2, lagging
    resume-disk N4
    run 2s
    change N1 e N4=voter
    run 100ms
    > N1: e committed at 6
    members N1
    > N1 at 6: N1+N2+N3+N4
"# }

story! { a_joint_configuration_is_reverted_when_its_new_voters_fail, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c -N2
    # N3 has shown that it works, but crashes before it receives the joint configuration.
    deliver append
    deliver append-reply N3>N1
    members N1
    > N1 at 3: N1+N2-leaving+N3
    crash N3
    run 500ms
    members N1 N2
    > N1 at 3: N1+N2-leaving+N3
    > N2 at 3: N1+N2-leaving+N3
    propose N1 x
    run 1s
    > N1: x committed at 4
    > N1: c refused: too few of the new voters are running, so the group would stop; start them first, or force the change
    members N1 N2
    > N1 at 5: N1+N2+N3
    > N2 at 5: N1+N2+N3
    change N1 d N2=priority:1
    run 10s
    > N1: d committed at 6
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    status
    > N1 follower t2 of N2, commit 7, last 7:t2
    > N2 leader t2, commit 7, last 7:t2
    > N3 down
"# }

story! { a_joint_configuration_is_reverted_when_the_disk_of_a_new_voter_stalls, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c -N2
    deliver append
    deliver append-reply N3>N1
    members N1
    > N1 at 3: N1+N2-leaving+N3
    stall-disk N3
    run 500ms
    members N1 N2
    > N1 at 3: N1+N2-leaving+N3
    > N2 at 3: N1+N2-leaving+N3
    run 3s
    > N1: c refused: too few of the new voters are running, so the group would stop; start them first, or force the change
    members N1 N2
    > N1 at 4: N1+N2+N3
    > N2 at 4: N1+N2+N3
    propose N1 x
    run 1s
    > N1: x committed at 5
    status
    > N1 leader t1, commit 5, last 5:t1
    > N2 follower t1 of N1, commit 5, last 5:t1
    > N3 follower t1 of N1, commit 5, last 5:t1
"# }

story! { a_leader_with_a_stalled_disk_reverts_a_joint_configuration_that_needs_it, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c -N3
    deliver append
    stall-disk N1
    # {N1 N2} cannot commit anything.
    deliver append-reply
    members N1
    > N1 at 3: N1+N2+N3-leaving
    run 10s
    > N1: c refused: too few of the new voters are running, so the group would stop; start them first, or force the change
    > N1 is follower t1
    > N3 is candidate t2
    > N3 is leader t2
    members
    > N1 at 4: N1+N2+N3
    > N2 at 4: N1+N2+N3
    > N3 at 4: N1+N2+N3
    status
    > N1 follower t2 of N3, commit 5, last 5:t2
    > N2 follower t2 of N3, commit 5, last 5:t2
    > N3 leader t2, commit 5, last 5:t2
"# }

story! { leadership_is_not_transferred_before_a_joint_configuration_is_committed, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c -N2
    deliver append
    deliver append-reply N3>N1
    crash N3
    transfer-leadership N1 t N2
    run 10s
    > N1: t refused: N2 did not take over
    > N1: c refused: too few of the new voters are running, so the group would stop; start them first, or force the change
    members N1 N2
    > N1 at 4: N1+N2+N3
    > N2 at 4: N1+N2+N3
    propose N1 x
    run 1s
    > N1: x committed at 5
    status
    > N1 leader t1, commit 5, last 5:t1
    > N2 follower t1 of N1, commit 5, last 5:t1
    > N3 down
"# }
