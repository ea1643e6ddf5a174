//! Learners, and nodes that do not know their current role yet (thesis §4.2).

use crate::story;

story! { a_learner_neither_votes_nor_counts_towards_a_quorum, r#"
    nodes 3
    elect N1
    run 200ms
    start N4
    change N1 c +N4-learner
    run 500ms
    > N1: c committed at 2
    partition N2
    partition N3
    propose N1 x
    run 200ms
    status N1 N4
    > N1 leader t1, commit 2, last 3:t1
    > N4 follower t1 of N1, commit 2, last 3:t1
    run 1s
    > N3 is pre-candidate t1
    > N2 is pre-candidate t1
    > N1 is follower t1
    status N1
    > N1 follower t1, commit 2, last 3:t1
    run 10s
    > N1: x unknown
    > N1 is pre-candidate t1
    status N4
    > N4 follower t1, commit 2, last 3:t1
    heal
    run 3s
    > N2 is candidate t2
    > N1 is follower t2
    > N3 is follower t2
    > N2 is leader t2
    applied N1 N4
    > N1 has applied 3:
    > N4 has applied 3:
"# }

story! { a_learner_votes_before_it_learns_of_its_promotion, r#"
    nodes 3
    elect N1
    run 200ms
    start N4
    change N1 c +N4-learner
    run 500ms
    > N1: c committed at 2
    hold N1>N4
    change N1 d N4=voter force
    run 100ms
    > N1: d committed at 4
    members N1 N4
    > N1 at 4: N1+N2+N3+N4
    > N4 at 2: N1+N2+N3+N4-learner
    # N1 crashes. Three of {N1 N2 N3 N4} are needed, including N4.
    crash N1
    drop N1>N4
    heal
    run 4s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    status
    > N1 down
    > N2 follower t2 of N3, commit 5, last 5:t2
    > N3 leader t2, commit 5, last 5:t2
    > N4 follower t2 of N3, commit 5, last 5:t2
    members N4
    > N4 at 4: N1+N2+N3+N4
"# }

story! { a_removed_node_can_lead_until_the_removal_is_committed, r#"
    # {N1 N2 N3} changes to {N1 N2 N4}. Only N3 receives the final configuration before N1 crashes.
    nodes 3
    elect N1
    run 200ms
    start N4
    change N1 c +N4-learner
    run 500ms
    > N1: c committed at 2
    hold N1>N2 N1>N4 N1>N3
    change N1 d N4=voter -N3 force
    deliver append N1>N2 N1>N4 N1>N3
    deliver append-reply
    deliver append N1>N3
    crash N1
    drop N1>N2 N1>N4
    heal
    log N2 N3 N4
    > N2 t1 t1:N1+N2+N3+N4-learner t1:N1+N2+N3-leaving+N4-joining
    > N3 t1 t1:N1+N2+N3+N4-learner t1:N1+N2+N3-leaving+N4-joining t1:N1+N2+N4
    > N4 t1 t1:N1+N2+N3+N4-learner t1:N1+N2+N3-leaving+N4-joining
    run 6s
    > N4 is pre-candidate t1
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N4 is follower t2
    > N3 is leader t2
    > N4 is candidate t3
    > N4 is leader t3
    > N3 is follower t3
    status
    > N1 down
    > N2 follower t3 of N4, commit 6, last 6:t3
    > N3 follower t3, commit 5, last 5:t2
    > N4 leader t3, commit 6, last 6:t3
    members
    > N1 down
    > N2 at 4: N1+N2+N4, removed N3
    > N3 at 4: N1+N2+N4, removed N3
    > N4 at 4: N1+N2+N4, removed N3
    log N2 N3 N4
    > N2 t1 t1:N1+N2+N3+N4-learner t1:N1+N2+N3-leaving+N4-joining t1:N1+N2+N4 t2 t3
    > N3 t1 t1:N1+N2+N3+N4-learner t1:N1+N2+N3-leaving+N4-joining t1:N1+N2+N4 t2
    > N4 t1 t1:N1+N2+N3+N4-learner t1:N1+N2+N3-leaving+N4-joining t1:N1+N2+N4 t2 t3
"# }

story! { a_learner_with_the_longest_log_does_not_block_an_election, r#"
    nodes 3
    elect N1
    run 200ms
    start N4
    change N1 c +N4-learner
    run 500ms
    > N1: c committed at 2
    partition N1-N2
    partition N1-N3
    propose N1 x
    deliver append
    log N2 N4
    > N2 t1 t1:N1+N2+N3+N4-learner
    > N4 t1 t1:N1+N2+N3+N4-learner t1=x
    crash N1
    run 5s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    status
    > N1 down
    > N2 follower t2 of N3, commit 3, last 3:t2
    > N3 leader t2, commit 3, last 3:t2
    > N4 follower t2 of N3, commit 3, last 3:t2
    log N2 N4
    > N2 t1 t1:N1+N2+N3+N4-learner t2
    > N4 t1 t1:N1+N2+N3+N4-learner t2
    restart N1
    heal
    run 2s
    > N1 is follower t2 of N3
    status
    > N1 follower t2 of N3, commit 3, last 3:t2
    > N2 follower t2 of N3, commit 3, last 3:t2
    > N3 leader t2, commit 3, last 3:t2
    > N4 follower t2 of N3, commit 3, last 3:t2
"# }

story! { a_new_node_waits_until_it_is_added, r#"
    nodes 3
    start N4
    run 20s
    > N2 is pre-candidate t0
    > N2 is candidate t1
    > N2 is leader t1
    status N4
    > N4 follower t0, commit 0, last 0:t0
    propose N4 x
    > N4: x refused: no leader
    read N4 r
    > N4: read r refused: no leader
    change N4 c +N5
    > N4: c refused: no leader
    transfer-leadership N4 t
    > N4: t refused: no leader
"# }

story! { a_learner_serves_reads_and_forwards_proposals, r#"
    nodes 3
    elect N1
    run 200ms
    start N4
    change N1 c +N4-learner
    run 500ms
    > N1: c committed at 2
    propose N4 x
    read N4 r
    run 100ms
    > N4: x committed at 3
    > N4: read r served at 2
    # N4 loses its leader and cannot campaign. Its pending requests still end.
    propose N4 y
    partition N4
    propose N4 z
    read N4 s
    run 5s
    > N4: read s refused: no leader
    > N4: y unknown
    > N4: z unknown
    status N4
    > N4 follower t1, commit 3, last 3:t1
"# }

story! { a_learner_with_all_entries_has_caught_up, r#"
    # N4 connects late, and no further entries are proposed.
    nodes 3
    elect N1
    run 200ms
    start N4
    partition N4
    change N1 c +N4
    run 3s
    > N1: c committed at 2
    members N1
    > N1 at 2: N1+N2+N3+N4-promoting
    heal
    run 1s
    members N1
    > N1 at 5: N1+N2+N3+N4
"# }

story! { a_learner_that_lags_is_not_promoted, r#"
    # N4 takes longer than an election timeout to receive the initial entries, and more have
    # followed.
    nodes 3
    elect N1
    run 200ms
    start N4
    stall-disk N4
    change N1 c +N4
    run 1500ms
    > N1: c committed at 2
    propose N1 x
    run 50ms
    > N1: x committed at 3
    sync-disk N4
    run 10ms
    sync-disk N4
    run 200ms
    progress N1
    > N2 active, match 3
    > N3 active, match 3
    > N4 active, match 2, lagging
    members N1
    > N1 at 2: N1+N2+N3+N4-promoting
    resume-disk N4
    run 300ms
    members N1
    > N1 at 6: N1+N2+N3+N4
"# }

story! { a_learner_that_has_only_some_entries_has_not_caught_up, r#"
    nodes 3 append_bytes=1
    elect N1
    run 200ms
    propose N1 a b c d
    run 100ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    start N4
    hold N1>N4
    change N1 c +N4-learner
    run 100ms
    > N1: c committed at 6
    deliver N1>N4
    deliver N4>N1
    deliver 1 append N1>N4
    deliver N4>N1
    progress N1
    > N2 active, match 6
    > N3 active, match 6
    > N4 active, match 1, lagging
    heal
    run 200ms
    progress N1
    > N2 active, match 6
    > N3 active, match 6
    > N4 active, match 6
"# }

story! { a_learner_does_not_campaign_during_a_change, r#"
    nodes 3
    elect N1
    start N4
    change N1 c +N4-learner
    run 500ms
    > N1: c committed at 2
    change N1 d N2=at:elsewhere
    deliver append N1>N4
    crash N1
    campaign N4
    status N4
    > N4 follower t1, commit 2, last 3:t1
    messages pre-vote
"# }
