//! Steady reads and writes postpone no duty of a leader, and a slow state machine gets no leadership.

use crate::story;

story! { steady_reads_do_not_postpone_the_duties_of_the_leader, r#"
    # Each read sends heartbeats, more often than the timer does.
    nodes 3
    elect N1
    run 3s
    read N1 a
    change N1 c N3=priority:5
    run 60ms
    > N1: read a served at 1
    > N1: c committed at 2
    read N1 b
    run 60ms
    > N1: read b served at 2
    > N3 is candidate t2
    > N1 is follower t2
    > N3 is leader t2
    status N3
    > N3 leader t2, commit 3, last 3:t2
"# }

story! { a_preferred_member_leads_although_it_never_has_the_newest_entry, r#"
    nodes 3
    elect N1
    run 3s
    hold N1>N3
    change N1 c N3=priority:5
    run 100ms
    > N1: c committed at 2
    propose N1 x
    deliver 1 append N1>N3
    run 100ms
    > N1: x committed at 3
    deliver poll N1>N3
    deliver poll-reply
    # The transfer has begun, so N3 can catch up.
    propose N1 y
    > N1: y refused: leadership transfer in progress
    heal
    run 50ms
    > N3 is candidate t2
    > N1 is follower t2
    > N3 is leader t2
"# }

story! { a_member_that_is_behind_with_applying_gets_no_leadership, r#"
    nodes 3
    elect N1
    run 200ms
    apply-latency N3 5s
    change N1 c N3=priority:5
    run 3s
    > N1: c committed at 2
    transfer-leadership N1 t N3
    > N1: t refused: N3 has not caught up
    transfer-leadership N1 u
    run 100ms
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: u the new leader is N2
    # It has applied everything, and leads because of its priority.
    apply-latency N3 0ms
    run 7s
    > N3 is candidate t3
    > N2 is follower t3
    > N3 is leader t3
"# }

story! { a_load_that_is_too_much_for_all_members_prevents_no_transfer, r#"
    nodes 3
    elect N1
    run 200ms
    apply-latency N1 5s
    apply-latency N2 5s
    apply-latency N3 5s
    propose N1 x
    run 1s
    > N1: x committed at 2
    transfer-leadership N1 t N3
    run 100ms
    > N3 is candidate t2
    > N1 is follower t2
    > N3 is leader t2
    > N1: t the new leader is N3
"# }

story! { a_member_that_is_behind_with_applying_lets_the_others_campaign_first, r#"
    nodes 3
    elect N1
    run 200ms
    apply-latency N2 5s
    propose N1 x
    run 1050ms
    > N1: x committed at 2
    crash N1
    gone N1 N2
    run 100ms
    gone N1 N3
    run 100ms
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
"# }
