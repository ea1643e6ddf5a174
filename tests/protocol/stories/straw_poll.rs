//! A transfer by priority needs a target that can win.

use crate::story;

story! { a_preferred_voter_without_a_majority_is_passed_over, r#"
    nodes 5
    elect N1
    partition N5 | N2 N3 N4
    change N1 c N5=priority:2 N1=priority:1
    run 2500ms
    > N1: c committed at 2
    # Writes continue during the poll.
    propose N1 x
    run 1min
    > N1: x committed at 3
    heal
    run 12s
    > N5 is candidate t2
    > N1 is follower t2
    > N5 is leader t2
"# }

story! { the_next_best_voter_takes_over, r#"
    nodes 5
    elect N1
    partition N5 | N2 N3 N4
    change N1 c N5=priority:2 N2=priority:1
    run 1min
    > N1: c committed at 2
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N5 is pre-candidate t1
    > N5 is follower t2
    > N5 is pre-candidate t2
"# }

story! { a_voter_with_a_hung_disk_does_not_count, r#"
    nodes 5
    elect N1
    partition N5 | N3 N4
    stall-disk N2
    change N1 c N5=priority:2
    run 1min
    > N1: c committed at 2
    resume-disk N2
    run 12s
    > N5 is candidate t2
    > N1 is follower t2
    > N5 is leader t2
    > N4 is pre-candidate t1
    > N4 is follower t2
    > N3 is pre-candidate t1
    > N3 is follower t2
    > N4 is pre-candidate t2
    > N3 is pre-candidate t2
"# }

story! { a_poll_spreads_no_later_term, r#"
    nodes 5
    elect N1
    partition N4 | N1 N2 N3
    partition N5 | N2 N3
    send N3>N4 t7 vote-reply
    change N1 c N5=priority:2
    run 30s
    > N1: c committed at 2
    > N4 is pre-candidate t7
    status N1 N5
    > N1 leader t1, commit 2, last 2:t1
    > N5 follower t1 of N1, commit 2, last 2:t1
"# }

story! { a_voter_that_has_lost_its_leader_ignores_the_poll, r#"
    nodes 3
    elect N1
    run 2050ms
    gone N1 N2
    send N1>N2 t1 poll
    messages
    # It still answers the roll call of another voter.
    send N3>N2 t1 roll-call
    messages
    > N2>N3 t1 poll-reply for t1
"# }

story! { a_voter_that_has_just_restarted_ignores_the_poll, r#"
    nodes 3
    elect N1
    run 2050ms
    crash N2
    restart N2
    send N1>N2 t1 poll
    messages
"# }
