//! Promotion of learners to voters (thesis §4.2.1).

use crate::story;

story! { a_learner_is_promoted_once_it_is_active_and_has_caught_up, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c +N4-learner
    run 100ms
    > N1: c committed at 2
    change N1 d N4=voter
    > N1: d refused: learner 4 does not answer, or has not caught up with the leader; try again when it has
    start N4
    run 500ms
    change N1 e N4=voter
    run 100ms
    > N1: e committed at 6
    members N1 N4
    > N1 at 6: N1+N2+N3+N4
    > N4 at 6: N1+N2+N3+N4
    change N1 f N4=voter
    > N1: f refused: member 4 is not a learner, so it cannot be promoted
    # A voter can be demoted to a learner.
    change N1 g N4=learner
    run 100ms
    > N1: g committed at 9
    members N1
    > N1 at 9: N1+N2+N3+N4-learner
    change N1 h N4=learner
    > N1: h refused: member 4 is not a voter
    change N1 i N7=learner
    > N1: i refused: there is no member 7
    change N1 j N3=voter N3=learner
    > N1: j refused: member 3 is not a learner, so it cannot be promoted
"# }

story! { a_learner_that_caught_up_slowly_is_promoted_in_an_idle_group, r#"
    nodes 3 tail=0
    elect N1
    run 200ms
    propose N1 a
    run 100ms
    > N1: a committed at 2
    snapshot N1
    transfer-latency 4s
    start N4
    change N1 c +N4
    run 3s
    > N1: c committed at 3
    > N1 sends N4 a snapshot
    members N1
    > N1 at 3: N1+N2+N3+N4-promoting
    run 3s
    > N4 installs the snapshot of 2:t1
    members N1
    > N1 at 6: N1+N2+N3+N4
"# }

story! { a_learner_that_has_become_inactive_is_not_promoted, r#"
    nodes 3
    elect N1
    run 200ms
    start N4
    change N1 c +N4-learner
    run 500ms
    > N1: c committed at 2
    progress N1
    > N2 active, match 2
    > N3 active, match 2
    > N4 active, match 2
    crash N4
    run 2s
    progress N1
    > N2 active, match 2
    > N3 active, match 2
    > N4 inactive, match 2, lagging
    change N1 d N4=voter
    > N1: d refused: learner 4 does not answer, or has not caught up with the leader; try again when it has
    restart N4
    run 300ms
    change N1 e N4=voter
    run 100ms
    > N1: e committed at 5
    # A voter counts as caught up. After its demotion, N4 has to catch up again.
    progress N1
    > N2 active, match 5
    > N3 active, match 5
    > N4 active, match 5
    change N1 f N4=learner
    deliver append
    deliver append-reply
    deliver append
    partition N4
    run 100ms
    > N1: f committed at 8
    progress N1
    > N2 active, match 8
    > N3 active, match 8
    > N4 active, match 6, lagging
"# }
