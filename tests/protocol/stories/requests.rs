//! Client requests: each ends exactly once, in bounded time, with the correct outcome.

use crate::story;

story! { a_follower_forwards_a_proposal, r#"
    nodes 3
    elect N1
    run 150ms
    propose N2 x
    messages
    > N2>N1 t1 propose 1 entries
    deliver
    > N2: x committed at 2
"# }

story! { a_duplicate_proposal_is_appended_once, r#"
    nodes 3
    elect N1
    run 150ms
    propose N2 x
    duplicate propose
    deliver
    > N2: x committed at 2
    propose N2 y
    duplicate propose
    run 150ms
    > N2: y committed at 3
    log N1
    > N1 t1 t1=x t1=y
"# }

story! { a_lost_proposal_is_reported_as_unknown_in_bounded_time, r#"
    nodes 3
    elect N1
    run 150ms
    propose N2 x
    drop propose
    run 1900ms
    run 200ms
    > N2: x unknown
    # If the reply is lost, y is in the log, but N2 does not know its index.
    propose N2 y
    deliver propose
    drop propose-reply
    run 3s
    > N2: y unknown
    log N2
    > N2 t1 t1=y
"# }

story! { a_proposal_forwarded_to_a_crashed_leader_ends_soon_after_the_next_election, r#"
    # N1 may have appended x. Without a new leader, N2 would wait for two election timeouts.
    nodes 3
    elect N1
    run 150ms
    propose N2 x
    crash N1
    advance-clock N2 1s
    advance-clock N3 1s
    campaign N3
    > N3 is pre-candidate t1
    run 400ms
    > N3 is candidate t2
    > N3 is leader t2
    > N2: x unknown
"# }

story! { a_former_leader_does_not_refuse_a_proposal_that_it_appended, r#"
    # N1 appends x from N2, but the reply is lost. x is committed on N1 and N3. N1 steps down for
    # lack of a quorum, still in t1. Then a duplicate of x arrives.
    nodes 3
    elect N1
    run 150ms
    propose N2 x
    duplicate propose
    hold N2>N1
    deliver 1 propose
    drop propose-reply
    partition N1>N2
    deliver append N1>N3
    deliver append-reply N3>N1
    log N1
    > N1 t1 t1=x
    status N1
    > N1 leader t1, commit 2, last 2:t1
    heal N1>N2
    pause N2 N3
    run 1s
    > N1 is follower t1
    resume N2
    status N1 N2
    > N1 follower t1, commit 2, last 2:t1
    > N2 follower t1 of N1, commit 1, last 1:t1
    deliver propose
    run 3s
    > N2: x unknown
    > N2 is pre-candidate t1
    > N1 is pre-candidate t1
"# }

story! { a_reply_to_an_earlier_run_is_ignored, r#"
    # N2 forwards x as request 1 and restarts. Now y is its request 1, when the reply for x arrives.
    nodes 3
    elect N1
    run 150ms
    propose N2 x
    deliver propose
    hold N1>N2
    crash N2
    restart N2
    run 100ms
    deliver heartbeat N1>N2
    propose N2 y
    drop propose
    deliver propose-reply
    heal
    run 3s
    > N2: y unknown
    log N2
    > N2 t1 t1=x
"# }

story! { a_reply_that_arrives_after_the_commit_ends_the_request, r#"
    nodes 3
    elect N1
    run 150ms
    propose N2 x
    deliver propose
    # The entry and its commit index overtake the reply.
    deliver append
    deliver append-reply
    deliver commit
    status N2
    > N2 follower t1 of N1, commit 2, last 2:t1
    deliver propose-reply
    > N2: x committed at 2
    run 5s
"# }

story! { a_reply_that_arrives_during_a_campaign_ends_the_request, r#"
    nodes 3
    elect N1
    run 150ms
    propose N2 x
    deliver propose
    hold N2
    partition N3
    campaign N2
    > N2 is pre-candidate t1
    deliver propose-reply
    run 5s
    > N3 is pre-candidate t1
    > N1 is follower t1
    > N2: x unknown
    > N1 is pre-candidate t1
    status N2
    > N2 pre-candidate t1, commit 1, last 1:t1
"# }

story! { without_forwarding_the_client_is_redirected_to_the_leader, r#"
    nodes 3 forward=off
    propose N2 x
    > N2: x refused: no leader
    elect N1
    run 150ms
    propose N2 y
    > N2: y refused: the leader is N1
"# }

story! { committed_and_superseded_proposals_are_reported_by_a_former_leader, r#"
    # N1 proposes a and b. Only a reaches N2, which is elected next.
    nodes 3
    elect N1
    run 150ms
    partition N3
    propose N1 a
    deliver append N1>N2
    partition N1
    propose N1 b
    heal N2-N3
    advance-clock N2 1s
    advance-clock N3 1s
    campaign N2
    > N2 is pre-candidate t1
    deliver
    > N2 is candidate t2
    > N2 is leader t2
    heal
    run 1s
    > N1 is follower t2
    > N1: a committed at 2
    > N1: b superseded
    log
    > N1 t1 t1=a t2
    > N2 t1 t1=a t2
    > N3 t1 t1=a t2
"# }

story! { a_former_leader_learns_that_its_proposal_was_committed, r#"
    nodes 3
    elect N1
    run 150ms
    propose N1 x
    deliver append N1>N2
    partition N1
    advance-clock N2 1s
    advance-clock N3 1s
    campaign N2
    > N2 is pre-candidate t1
    deliver
    > N2 is candidate t2
    > N2 is leader t2
    run 900ms
    heal
    run 1s
    > N1 is follower t2
    > N1: x committed at 2
"# }
