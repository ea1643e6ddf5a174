//! Lease-based reads (thesis §6.4.1).

use crate::story;

story! { a_lease_read_needs_no_messages, r#"
    nodes 3 lease=100ms
    advance-clock * 1s
    elect N1
    run 200ms
    propose N1 x
    run 50ms
    > N1: x committed at 2
    lease-read N1 a
    > N1: read a served at 2 under the lease
    messages
    # An ordinary read still sends a heartbeat round.
    read N1 b
    messages heartbeat
    > N1>N2 t1 heartbeat commit 2, round1
    > N1>N3 t1 heartbeat commit 2, round1
    run 50ms
    > N1: read b served at 2
    # A follower forwards the read to the leader.
    lease-read N2 c
    run 50ms
    > N2: read c served at 2
"# }

story! { without_the_setting_a_lease_read_is_an_ordinary_read, r#"
    nodes 3
    elect N1
    run 200ms
    lease-read N1 a
    messages heartbeat
    > N1>N2 t1 heartbeat commit 1, round0
    > N1>N3 t1 heartbeat commit 1, round0
    > N1>N2 t1 heartbeat commit 1, round1
    > N1>N3 t1 heartbeat commit 1, round1
    run 50ms
    > N1: read a served at 1
"# }

story! { a_new_leader_has_no_lease_before_its_first_commit, r#"
    # The followers reply to heartbeats, but their disks are stalled, so N1 commits nothing.
    nodes 3 lease=100ms
    advance-clock * 1s
    campaign N1
    > N1 is pre-candidate t0
    deliver pre-vote
    deliver pre-vote-reply
    > N1 is candidate t1
    deliver vote
    deliver vote-reply
    > N1 is leader t1
    stall-disk N2 N3
    run 250ms
    lease-read N1 a
    run 50ms
    status N1
    > N1 leader t1, commit 0, last 1:t1
    resume-disk N2 N3
    run 50ms
    > N1: read a served at 1
    lease-read N1 b
    > N1: read b served at 1 under the lease
"# }

story! { a_lease_starts_when_the_heartbeat_is_sent, r#"
    # The last heartbeat with a reply is sent at 200 ms. No other node can be elected before 1100
    # ms.
    nodes 3 lease=100ms
    advance-clock * 1s
    elect N1
    run 250ms
    partition N1
    run 840ms
    lease-read N1 a
    > N1: read a served at 1 under the lease
    run 20ms
    lease-read N1 b
    run 3s
    > N1: read b refused: no leader
    > N1 is follower t1
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1 is pre-candidate t1
    status
    > N1 pre-candidate t1, commit 1, last 1:t1
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
"# }

story! { a_slow_heartbeat_reply_gives_a_short_lease, r#"
    # The last heartbeat with a reply is sent at 300 ms. The reply arrives at 900 ms, but the lease
    # starts when the heartbeat is sent.
    nodes 3 lease=100ms
    advance-clock * 1s
    elect N1
    run 250ms
    hold N2>N1 N3>N1
    run 60ms
    partition N1>N2 N1>N3
    run 590ms
    heal N2>N1 N3>N1
    run 5ms
    lease-read N1 a
    > N1: read a served at 1 under the lease
    run 300ms
    status N1
    > N1 leader t1, commit 1, last 1:t1
    lease-read N1 b
    run 2s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1: read b refused: no leader
    > N1 is follower t2 of N3
"# }

story! { voters_reject_candidates_while_they_have_a_leader, r#"
    # N2 has lost its connection to N1 and campaigns without pre-vote. N3 still receives heartbeats.
    nodes 3 lease=100ms pre_vote=off
    advance-clock * 1s
    elect N1
    run 200ms
    partition N1-N2
    campaign N2
    > N2 is candidate t2
    deliver
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 candidate t2, commit 1, last 1:t1
    > N3 follower t1 of N1, commit 1, last 1:t1
    run 100ms
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 candidate t2, commit 1, last 1:t1
    > N3 follower t1 of N1, commit 1, last 1:t1
"# }

story! { a_restarted_voter_rejects_candidates_for_an_election_timeout, r#"
    nodes 3 lease=100ms pre_vote=off
    advance-clock * 1s
    elect N1
    run 200ms
    partition N1
    crash N3
    restart N3
    campaign N2
    > N2 is candidate t2
    deliver
    status N2 N3
    > N2 candidate t2, commit 1, last 1:t1
    > N3 follower t1, commit 1, last 1:t1
    run 500ms
    lease-read N1 a
    > N1: read a served at 1 under the lease
    run 600ms
    > N1 is follower t1
    > N2 is candidate t3
    > N2 is leader t3
    status
    > N1 follower t1, commit 1, last 1:t1
    > N2 leader t3, commit 2, last 2:t3
    > N3 follower t3 of N2, commit 2, last 2:t3
"# }

story! { a_leadership_transfer_ends_the_lease, r#"
    nodes 3 lease=100ms
    advance-clock * 1s
    elect N1
    run 250ms
    lease-read N1 a
    > N1: read a served at 1 under the lease
    transfer-leadership N1 t N2
    drop timeout-now
    lease-read N1 b
    run 50ms
    > N1: read b served at 1
    run 1s
    > N1: t refused: N2 did not take over
    # This holds after an aborted transfer too, because the message may still be in flight.
    lease-read N1 c
    run 50ms
    > N1: read c served at 1
    send N1>N2 t1 timeout-now
    > N2 is candidate t2
    run 50ms
    > N1 is follower t2
    > N2 is leader t2
    propose N2 x
    run 50ms
    > N2: x committed at 3
    lease-read N1 d
    run 50ms
    > N1: read d served at 3
"# }

story! { a_resumed_leader_confirms_its_lease, r#"
    # The read arrives while N1 is paused, and is the first event that N1 handles when it resumes.
    nodes 3 lease=100ms
    advance-clock * 1s
    elect N1
    run 250ms
    pause N1
    lease-read N1 a
    run 3s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    propose N2 x
    run 50ms
    > N2: x committed at 3
    resume N1
    > N1: read a refused: no leader
    > N1 is follower t2 of N3
    lease-read N1 b
    run 200ms
    > N1: read b served at 3
"# }

story! { a_single_voter_always_has_a_lease, r#"
    nodes 1 lease=100ms
    run 3s
    > N1 is candidate t1
    > N1 is leader t1
    lease-read N1 a
    > N1: read a served at 1 under the lease
    run 1min
    lease-read N1 b
    > N1: read b served at 1 under the lease
"# }

story! { a_newer_term_does_not_end_the_lease, r#"
    # N2 campaigns in t2. N3 learns of the term, but not of a leader in it. N3 must still reject
    # candidates, because the lease of N1 relies on that.
    nodes 3 lease=100ms pre_vote=off
    advance-clock * 1s
    elect N1
    run 250ms
    partition N1
    campaign N2
    > N2 is candidate t2
    send N2>N3 t2 vote-reply
    status N3
    > N3 follower t2, commit 1, last 1:t1
    campaign N2
    > N2 is candidate t3
    deliver
    status N2 N3
    > N2 candidate t3, commit 1, last 1:t1
    > N3 follower t2, commit 1, last 1:t1
    lease-read N1 a
    > N1: read a served at 1 under the lease
"# }

story! { a_voter_that_becomes_the_only_one_waits_for_the_lease_to_end, r#"
    # N1 removes itself. N2 could become leader immediately, but the lease of N1 relies on its
    # restart delay.
    nodes 2 lease=100ms
    advance-clock * 1s
    elect N1
    run 250ms
    hold N1>N2
    change N1 c -N1 force
    deliver append N1>N2
    deliver append-reply N2>N1
    deliver append N1>N2
    drop append-reply N2>N1
    partition N2
    crash N2
    restart N2
    run 100ms
    status N2
    > N2 follower t1, commit 2, last 3:t1
    members N2
    > N2 at 3: N2, removed N1
    lease-read N1 a
    > N1: read a served at 2 under the lease
    run 2s
    > N1: c unknown
    > N1 is follower t1
    > N2 is candidate t2
    > N2 is leader t2
    status N2
    > N2 leader t2, commit 4, last 4:t2
"# }

story! { a_restarted_voter_rejects_pre_votes_too, r#"
    nodes 3 lease=100ms
    advance-clock * 1s
    elect N1
    run 250ms
    partition N1
    crash N3
    restart N3
    advance-clock N2 1s
    campaign N2
    > N2 is pre-candidate t1
    deliver pre-vote
    messages pre-vote-reply
    > N3>N2 t1 pre-vote-reply rejected
"# }

story! { the_lease_allows_for_clock_drift, r#"
    # N1's clock is slow by 10 %, the others are fast by 10 %. One second on their clocks is 818 ms
    # on N1's. They receive the last heartbeat of 222 ms, and elect no leader before 1132 ms.
    nodes 3 lease=0ms+100000ppm
    clock N1 -100000ppm
    clock N2 100000ppm
    clock N3 100000ppm
    advance-clock * 1s
    elect N1
    run 250ms
    partition N1
    run 830ms
    lease-read N1 a
    > N1: read a served at 1 under the lease
    run 40ms
    lease-read N1 b
    run 3s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1: read b refused: no leader
    > N1 is follower t1
    > N1 is pre-candidate t1
"# }

story! { a_lease_lasts_as_long_as_the_followers_have_promised, r#"
    nodes 3 lease=100ms
    config N1 election=3s
    advance-clock * 3s
    elect N1
    run 250ms
    partition N1
    run 840ms
    lease-read N1 a
    > N1: read a served at 1 under the lease
    run 20ms
    lease-read N1 b
    run 1s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
"# }

story! { followers_without_the_setting_give_no_lease, r#"
    nodes 3
    config N1 lease=100ms
    elect N1
    run 250ms
    lease-read N1 a
    run 50ms
    > N1: read a served at 1
    # One follower completes a majority, although the group is idle.
    config N2 lease=100ms
    run 350ms
    lease-read N1 b
    > N1: read b served at 1 under the lease
"# }

story! { a_promise_survives_restarts_with_other_settings, r#"
    nodes 3 lease=100ms election=3s
    advance-clock * 3s
    elect N1
    run 250ms
    partition N1
    config N2 lease=off election=500ms
    config N3 lease=off election=500ms
    run 100ms
    config N2 lease=off
    config N3 lease=off
    run 2700ms
    lease-read N1 a
    > N1: read a served at 1 under the lease
    run 1500ms
    > N1 is follower t1
    > N2 is pre-candidate t1
    > N2 is candidate t2
    > N2 is leader t2
"# }
