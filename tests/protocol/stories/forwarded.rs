//! Membership changes and leadership transfers that a follower forwards to the leader.

use crate::story;

story! { a_follower_receives_the_result_or_the_reason, r#"
    nodes 3
    elect N1
    run 200ms
    start N4
    change N3 c +N4-learner
    run 500ms
    > N3: c committed at 2
    change N3 d -N9
    change N4 e expect=1 -N2
    run 50ms
    > N3: d refused: there is no member 9
    > N4: e refused: the members have changed in the meantime (the current configuration has index 2); check them and try again
    transfer-leadership N2 t N4
    run 50ms
    > N2: t refused: N4 is not a voter
    transfer-leadership N2 u N2
    run 100ms
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N2: u the new leader is N2
    transfer-leadership N3 v
    run 100ms
    > N3 is candidate t3
    > N2 is follower t3
    > N3 is leader t3
    > N3: v the new leader is N3
"# }

story! { a_forwarded_change_ends_after_the_joint_phase, r#"
    nodes 4
    elect N1
    run 200ms
    change N2 c -N4
    run 100ms
    > N2: c committed at 4
    members N2
    > N2 at 4: N1+N2+N3, removed N4
"# }

story! { a_change_appended_by_a_failed_leader_is_unknown, r#"
    # N1 appends the change, and nobody else receives it.
    nodes 3
    elect N1
    run 200ms
    hold N1>N2
    hold N1>N3
    change N2 c N3=priority:1
    run 10ms
    crash N1
    drop
    heal
    run 3s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N2: c unknown
"# }

story! { a_lost_request_is_unknown, r#"
    nodes 3
    elect N1
    run 200ms
    change N2 c N3=priority:1
    transfer-leadership N2 t N3
    drop admin
    run 5s
    > N2: c unknown
    > N2: t unknown
"# }

story! { a_proposal_forwarded_to_a_killed_leader_ends_with_the_election, r#"
    nodes 3
    elect N1
    crash N1
    propose N2 a
    gone N1 N2 N3
    run 50ms
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N2: a unknown
"# }
