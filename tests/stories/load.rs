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
    read N1 b
    run 60ms
    status N3
"# }

story! { a_preferred_member_leads_although_it_never_has_the_newest_entry, r#"
    nodes 3
    elect N1
    run 3s
    hold N1>N3
    change N1 c N3=priority:5
    run 100ms
    propose N1 x
    deliver 1 append N1>N3
    run 100ms
    # The transfer has begun, so N3 can catch up.
    propose N1 y
    heal
    run 50ms
"# }

story! { a_member_that_is_behind_with_applying_gets_no_leadership, r#"
    nodes 3
    elect N1
    run 200ms
    apply-latency N3 5s
    change N1 c N3=priority:5
    run 3s
    transfer-leadership N1 t N3
    transfer-leadership N1 u
    run 100ms
    # It has applied everything, and leads because of its priority.
    apply-latency N3 0ms
    run 7s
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
    transfer-leadership N1 t N3
    run 100ms
"# }

story! { a_member_that_is_behind_with_applying_lets_the_others_campaign_first, r#"
    nodes 3
    elect N1
    run 200ms
    apply-latency N2 5s
    propose N1 x
    run 1s
    crash N1
    gone N1 N2
    run 100ms
    gone N1 N3
    run 100ms
"# }
