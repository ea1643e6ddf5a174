//! Leadership transfer (thesis §3.10).

use crate::story;

story! { the_target_campaigns_once_it_has_all_entries, r#"
    nodes 3
    elect N1
    run 200ms
    hold N1>N2
    propose N1 x
    run 50ms
    > N1: x committed at 2
    transfer-leadership N1 t N2
    propose N1 y
    > N1: y refused: leadership transfer in progress
    status N1
    > N1 leader t1, commit 2, last 2:t1
    messages timeout-now
    heal
    run 100ms
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    status
    > N1 follower t2 of N2, commit 3, last 3:t2
    > N2 leader t2, commit 3, last 3:t2
    > N3 follower t2 of N2, commit 3, last 3:t2
    propose N1 z
    run 100ms
    > N1: z committed at 4
"# }

story! { the_default_target_is_the_most_up_to_date_voter, r#"
    nodes 3
    elect N1
    run 200ms
    partition N1>N2
    propose N1 x
    run 150ms
    > N1: x committed at 2
    heal
    transfer-leadership N1 t
    run 200ms
    > N3 is candidate t2
    > N1 is follower t2
    > N3 is leader t2
    > N1: t the new leader is N3
    status
    > N1 follower t2 of N3, commit 3, last 3:t2
    > N2 follower t2 of N3, commit 3, last 3:t2
    > N3 leader t2, commit 3, last 3:t2
"# }

story! { the_target_must_be_another_voter, r#"
    nodes 3
    elect N1
    run 200ms
    start N4
    change N1 c +N4-learner
    run 500ms
    > N1: c committed at 2
    transfer-leadership N1 t N4
    > N1: t refused: N4 is not a voter
    transfer-leadership N1 u N9
    > N1: u refused: unknown member N9
    transfer-leadership N2 v N3
    transfer-leadership N1 w N1
    > N1: w the new leader is N1
    transfer-leadership N1 x N2
    transfer-leadership N1 y N3
    > N1: y refused: another transfer is in progress
    run 200ms
    > N2 is candidate t2
    > N2: v refused: another transfer is in progress
    > N1 is follower t2
    > N2 is leader t2
    > N1: x the new leader is N2
    nodes 1
    run 10ms
    > N1 is candidate t1
    > N1 is leader t1
    transfer-leadership N1 z
    > N1: z refused: no other voter
"# }

story! { a_transfer_to_an_unresponsive_target_is_aborted, r#"
    nodes 3
    elect N1
    run 200ms
    crash N2
    transfer-leadership N1 t N2
    propose N1 x
    > N1: x refused: leadership transfer in progress
    change N1 c -N3
    > N1: c refused: leadership transfer in progress
    run 900ms
    propose N1 y
    > N1: y refused: leadership transfer in progress
    run 200ms
    > N1: t refused: N2 did not take over
    propose N1 z
    run 100ms
    > N1: z committed at 2
    status
    > N1 leader t1, commit 2, last 2:t1
    > N2 down
    > N3 follower t1 of N1, commit 2, last 2:t1
"# }

story! { a_timeout_now_that_arrives_after_the_transfer_was_aborted_is_obeyed, r#"
    nodes 3
    elect N1
    run 200ms
    hold N1>N2
    run 100ms
    heal
    run 100ms
    transfer-leadership N1 t N2
    hold N1>N2
    run 400ms
    deliver heartbeat
    run 400ms
    deliver heartbeat
    run 400ms
    > N1: t refused: N2 did not take over
    status N1
    > N1 leader t1, commit 1, last 1:t1
    deliver timeout-now
    > N2 is candidate t2
    heal
    run 100ms
    > N1 is follower t2
    > N2 is leader t2
    status
    > N1 follower t2 of N2, commit 2, last 2:t2
    > N2 leader t2, commit 2, last 2:t2
    > N3 follower t2 of N2, commit 2, last 2:t2
"# }

story! { an_invalid_timeout_now_is_ignored, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c N2=learner
    run 200ms
    > N1: c committed at 4
    # N2 was a voter when the message was sent, but no longer is one.
    send N1>N2 t1 timeout-now
    status N2
    > N2 follower t1 of N1, commit 4, last 4:t1
    run 200ms
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 follower t1 of N1, commit 4, last 4:t1
    # The sender is not the leader, or was the leader of an older term.
    send N2>N3 t1 timeout-now
    send N1>N3 t0 timeout-now
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 follower t1 of N1, commit 4, last 4:t1
"# }

story! { the_caller_learns_of_another_new_leader, r#"
    # N1 transfers leadership to N2, but N3 is elected.
    nodes 3 pre_vote=off check_quorum=off
    elect N1
    run 200ms
    transfer-leadership N1 t N2
    drop timeout-now
    elect N3
    > N1 is follower t2
    > N1: t refused: N2 did not take over
    status
    > N1 follower t2 of N3, commit 2, last 2:t2
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
    run 200ms
    status
    > N1 follower t2 of N3, commit 2, last 2:t2
    > N2 follower t2 of N3, commit 2, last 2:t2
    > N3 leader t2, commit 2, last 2:t2
"# }

story! { leadership_moves_to_the_member_with_the_highest_priority, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c N3=priority:5
    run 5s
    > N1: c committed at 2
    > N3 is candidate t2
    > N1 is follower t2
    > N3 is leader t2
    status
    > N1 follower t2 of N3, commit 3, last 3:t2
    > N2 follower t2 of N3, commit 3, last 3:t2
    > N3 leader t2, commit 3, last 3:t2
    # N3 crashes and restarts. It becomes leader again once, and leadership then stays there.
    crash N3
    run 4s
    > N2 is pre-candidate t2
    > N2 is candidate t3
    > N2 is leader t3
    restart N3
    run 1s
    > N3 is follower t3 of N2
    > N3 is candidate t4
    > N2 is follower t4
    > N3 is leader t4
    status
    > N1 follower t4 of N3, commit 5, last 5:t4
    > N2 follower t4 of N3, commit 5, last 5:t4
    > N3 leader t4, commit 5, last 5:t4
    run 60s
    status
    > N1 follower t4 of N3, commit 5, last 5:t4
    > N2 follower t4 of N3, commit 5, last 5:t4
    > N3 leader t4, commit 5, last 5:t4
"# }

story! { an_unavailable_member_of_higher_priority_does_not_disrupt_the_leader, r#"
    # N3 replies to heartbeats, but its disk is stalled.
    nodes 3
    elect N1
    run 200ms
    stall-disk N3
    propose N1 x
    run 100ms
    > N1: x committed at 2
    change N1 c N3=priority:5
    run 2200ms
    > N1: c committed at 3
    propose N1 y
    run 100ms
    > N1: y committed at 4
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 follower t1 of N1, commit 3, last 4:t1
    run 60s
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 follower t1 of N1, commit 4, last 4:t1
"# }

story! { a_target_that_was_demoted_does_not_campaign, r#"
    # N2 has the new configuration in its log, but does not know yet that it is committed.
    nodes 3
    elect N1
    run 200ms
    hold N1>N2
    change N1 c N2=learner
    run 50ms
    > N1: c committed at 4
    deliver append N1>N2
    members N2
    > N2 at 4: N1+N2-learner+N3
    status N2
    > N2 follower t1 of N1, commit 3, last 4:t1
    send N1>N2 t1 timeout-now
    status N2
    > N2 follower t1 of N1, commit 3, last 4:t1
"# }

story! { a_paused_leader_ends_its_transfer_when_it_resumes, r#"
    nodes 3
    elect N1
    run 200ms
    partition N1
    transfer-leadership N1 t N2
    pause N1
    run 3s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    resume N1
    run 1ms
    > N1: t refused: N2 did not take over
    > N1 is follower t1
    status N1
    > N1 follower t1, commit 1, last 1:t1
"# }

story! { the_default_target_is_an_active_voter, r#"
    nodes 3
    elect N1
    run 200ms
    crash N3
    run 1100ms
    transfer-leadership N1 t
    run 100ms
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
"# }

story! { the_default_target_in_a_joint_configuration_is_a_remaining_voter, r#"
    nodes 3
    elect N1
    run 200ms
    hold N1>N2 N1>N3
    change N1 c -N3 force
    deliver append N1>N2 N1>N3
    transfer-leadership N1 t
    heal
    run 200ms
    > N2 is candidate t2
    > N1: c unknown
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    status
    > N1 follower t2 of N2, commit 4, last 4:t2
    > N2 leader t2, commit 4, last 4:t2
    > N3 follower t2 of N2, commit 4, last 4:t2
    members N2
    > N2 at 4: N1+N2, removed N3
"# }

story! { the_default_target_is_chosen_by_priority_before_log_length, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c N2=priority:3
    run 100ms
    > N1: c committed at 2
    hold N1>N2
    propose N1 x
    run 50ms
    > N1: x committed at 3
    transfer-leadership N1 t
    heal
    run 200ms
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    status
    > N1 follower t2 of N2, commit 4, last 4:t2
    > N2 leader t2, commit 4, last 4:t2
    > N3 follower t2 of N2, commit 4, last 4:t2
"# }

story! { proposals_that_arrive_after_a_transfer_are_refused_once, r#"
    # N3 forwards x and y, and x is duplicated. All arrive when N1 is no longer the leader. N1
    # has appended neither of them.
    nodes 3
    elect N1
    run 200ms
    hold N3>N1
    propose N3 x
    propose N3 y
    transfer-leadership N1 t N2
    run 100ms
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    duplicate 1 propose N3>N1
    heal
    run 50ms
    > N3: x refused: the leader is N2
    > N3: y refused: the leader is N2
    messages
    run 1s
    log N1
    > N1 t1 t2
"# }

story! { a_former_leader_does_not_refuse_a_duplicate_of_an_appended_proposal, r#"
    # N1 appends x, but the reply is lost. A duplicate arrives when N1 is no longer the leader.
    nodes 3
    elect N1
    run 200ms
    hold N1-N3
    propose N3 x
    duplicate 1 propose N3>N1
    deliver 1 propose N3>N1
    drop 1 propose-reply N1>N3
    run 50ms
    transfer-leadership N1 t N2
    run 100ms
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: t the new leader is N2
    heal
    run 100ms
    log N3
    > N3 t1 t1=x t2
    run 3s
    > N3: x unknown
"# }

story! { a_transfer_to_an_inactive_or_lagging_target_is_refused_immediately, r#"
    nodes 3
    elect N1
    run 200ms
    crash N3
    run 2s
    transfer-leadership N1 t N3
    > N1: t refused: N3 has not caught up
    propose N1 x
    run 50ms
    > N1: x committed at 2
    transfer-leadership N1 u
    run 100ms
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N1: u the new leader is N2
"# }

story! { a_refusal_of_an_older_term_still_ends_the_request, r#"
    # N3 votes for N2 before it receives N1's refusal of x.
    nodes 3
    elect N1
    run 200ms
    hold N1>N3
    hold N2>N1
    transfer-leadership N1 t N2
    propose N3 x
    run 50ms
    > N2 is candidate t2
    > N2 is leader t2
    heal
    run 100ms
    > N1 is follower t2
    > N3: x refused: leadership transfer in progress
    > N1: t the new leader is N2
"# }
