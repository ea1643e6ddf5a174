//! Membership changes (Raft §6, thesis §4).

use crate::story;

story! { a_new_voter_joins_as_a_learner_and_is_promoted_once_it_has_caught_up, r#"
    nodes 3
    elect N1
    run 200ms
    start N4
    change N1 c +N4
    members N1 N4
    > N1 at 2: N1+N2+N3+N4-promoting
    > N4 at 0: 
    run 100ms
    > N1: c committed at 2
    members N1 N4
    > N1 at 2: N1+N2+N3+N4-promoting
    > N4 at 2: N1+N2+N3+N4-promoting
    run 500ms
    members
    > N1 at 5: N1+N2+N3+N4
    > N2 at 5: N1+N2+N3+N4
    > N3 at 5: N1+N2+N3+N4
    > N4 at 5: N1+N2+N3+N4
    log N4
    > N4 t1 t1:N1+N2+N3+N4-promoting t1 t1:N1+N2+N3+N4-joining t1:N1+N2+N3+N4
"# }

story! { several_voters_are_added_in_one_change, r#"
    nodes 3
    elect N1
    run 200ms
    start N4 N5
    change N1 c +N4 +N5
    run 1s
    > N1: c committed at 2
    members N1 N5
    > N1 at 5: N1+N2+N3+N4+N5
    > N5 at 5: N1+N2+N3+N4+N5
    # A majority is three of five now.
    crash N2
    crash N3
    propose N1 x
    run 200ms
    > N1: x committed at 6
    crash N4
    propose N1 y
    run 200ms
"# }

story! { two_of_three_voters_are_replaced_in_one_change, r#"
    nodes 3
    elect N1
    run 200ms
    propose N1 x
    run 200ms
    > N1: x committed at 2
    start N4 N5
    change N1 c +N4 +N5 -N2 -N3
    members N1
    > N1 at 3: N1+N2-retiring+N3-retiring+N4-promoting+N5-promoting
    # N2 and N3 are removed only once both N4 and N5 can be promoted.
    hold N1>N5
    run 1s
    > N1: c committed at 3
    members N1
    > N1 at 3: N1+N2-retiring+N3-retiring+N4-promoting+N5-promoting
    heal
    run 1s
    members
    > N1 at 6: N1+N4+N5, removed N2+N3
    > N2 at 6: N1+N4+N5, removed N2+N3
    > N3 at 6: N1+N4+N5, removed N2+N3
    > N4 at 6: N1+N4+N5, removed N2+N3
    > N5 at 6: N1+N4+N5, removed N2+N3
    propose N1 y
    run 200ms
    > N1: y committed at 7
    applied N1 N4 N5
    > N1 has applied 7: x y
    > N4 has applied 7: x y
    > N5 has applied 7: x y
"# }

story! { a_replacement_does_not_wait_for_the_successor_of_another_voter, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c +N4 -N2
    run 200ms
    > N1: c committed at 2
    start N5
    change N1 d +N5 -N3
    run 1s
    > N1: d committed at 3
    members N1
    > N1 at 6: N1+N2-retiring+N4-promoting+N5, removed N3
"# }

story! { the_removal_of_a_successor_keeps_its_own_voter, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c +N4 -N2
    run 200ms
    > N1: c committed at 2
    change N1 d +N5 -N3
    run 200ms
    > N1: d committed at 3
    change N1 e -N5
    run 200ms
    > N1: e committed at 4
    members N1
    > N1 at 4: N1+N2-retiring+N3+N4-promoting, removed N5
"# }

story! { a_learner_that_never_connects_blocks_nothing_and_can_be_cancelled, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c +N9
    run 30s
    > N1: c committed at 2
    members N1
    > N1 at 2: N1+N2+N3+N9-promoting
    propose N1 x
    run 100ms
    > N1: x committed at 3
    # Without its pending promotion, N9 is an ordinary learner.
    change N1 d cancel
    run 100ms
    > N1: d committed at 4
    members N1
    > N1 at 4: N1+N2+N3+N9-learner
    change N1 e -N9
    run 100ms
    > N1: e committed at 5
    members N1
    > N1 at 5: N1+N2+N3, removed N9
    # The id of a removed member cannot be reused.
    change N1 f +N9
    > N1: f refused: member 9 was removed, and removed ids cannot be used again; use another id
"# }

story! { a_change_can_require_the_configuration_that_the_client_has_seen, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c expect=0 N2=priority:1
    run 100ms
    > N1: c committed at 2
    members N1
    > N1 at 2: N1+N2+N3
    change N1 d expect=0 N2=priority:2
    > N1: d refused: the members have changed in the meantime (the current configuration has index 2); check them and try again
    change N1 e expect=2 N3=at:elsewhere
    run 100ms
    > N1: e committed at 3
    members N1
    > N1 at 3: N1+N2+N3
"# }

story! { a_new_leader_accepts_no_change_before_it_commits_in_its_term, r#"
    # Otherwise, two leaders could change the group to configurations without a common voter.
    nodes 4
    elect N1
    run 200ms
    # N1 removes N4, but replicates this to no other node.
    partition N1
    change N1 c -N4 force
    members N1 N2
    > N1 at 2: N1+N2+N3+N4-leaving
    > N2 at 0: N1+N2+N3+N4
    advance-clock N2 1s
    advance-clock N3 1s
    advance-clock N4 1s
    campaign N2
    > N2 is pre-candidate t1
    deliver pre-vote
    deliver pre-vote-reply
    > N2 is candidate t2
    deliver vote
    deliver vote-reply
    > N2 is leader t2
    # N2 is elected, and has committed nothing yet.
    change N2 d -N1
    > N2: d refused: the leader was only just elected; try again
    deliver
    change N2 e -N1
    deliver
    > N2: e committed at 5
    run 1s
    > N1: c unknown
    > N1 is follower t1
    members N2
    > N2 at 5: N2+N3+N4, removed N1
    # N1 reconnects. It cannot be elected by {N1 N2 N3}, and learns of its removal.
    heal
    run 3s
    status
    > N1 follower t2, commit 5, last 5:t2
    > N2 leader t2, commit 5, last 5:t2
    > N3 follower t2 of N2, commit 5, last 5:t2
    > N4 follower t2 of N2, commit 5, last 5:t2
    members
    > N1 at 5: N2+N3+N4, removed N1
    > N2 at 5: N2+N3+N4, removed N1
    > N3 at 5: N2+N3+N4, removed N1
    > N4 at 5: N2+N3+N4, removed N1
"# }

story! { only_one_change_is_in_progress_at_a_time, r#"
    nodes 3
    elect N1
    run 200ms
    hold N1>N2 N1>N3
    change N1 c -N3
    change N1 d -N2
    > N1: d refused: another membership change is in progress; try again when it has ended
    heal
    run 300ms
    > N1: c committed at 4
    change N1 e N2=priority:3
    run 100ms
    > N1: e committed at 5
    members N1
    > N1 at 5: N1+N2, removed N3
"# }

story! { a_change_that_would_leave_the_group_without_a_quorum_is_refused, r#"
    nodes 3
    elect N1
    run 200ms
    crash N3
    run 2s
    # Without N2, N1 would need N3.
    change N1 c -N2
    > N1: c refused: too few of the new voters are running, so the group would stop; start them first, or force the change
    # The change can be forced. It then waits for N3.
    change N1 d -N2 force
    run 3s
    > N1: d unknown
    > N1 is follower t1
    > N2 is pre-candidate t1
    > N1 is pre-candidate t1
    members N1
    > N1 at 2: N1+N2-leaving+N3
    restart N3
    run 3s
    > N2 is candidate t2
    > N1 is follower t2
    > N2 is leader t2
    > N3 is candidate t3
    > N3 is leader t3
    > N2 is follower t3
    members N1 N3
    > N1 at 4: N1+N3, removed N2
    > N3 at 4: N1+N3, removed N2
"# }

story! { voters_are_removed_only_once_the_remaining_ones_have_a_quorum, r#"
    # N6 replaces N1 and N2, but N4 and N5 are down. {N3 N4 N5 N6} could not make progress.
    nodes 5
    elect N3
    run 200ms
    crash N4
    crash N5
    run 2s
    start N6
    change N3 c +N6 -N1 -N2
    run 5s
    > N3: c committed at 2
    members N3
    > N3 at 2: N1-retiring+N2-retiring+N3+N4+N5+N6-promoting
    propose N3 x
    run 100ms
    > N3: x committed at 3
    restart N4
    run 2s
    members N3
    > N3 at 6: N3+N4+N5+N6, removed N1+N2
"# }

story! { the_last_voter_cannot_be_removed, r#"
    nodes 1
    run 10ms
    > N1 is candidate t1
    > N1 is leader t1
    change N1 c -N1
    > N1: c refused: the group would have no voter; add one first
    change N1 d N1=learner
    > N1: d refused: the group would have no voter; add one first
    change N1 d +N2 cancel -N1
    > N1: d refused: the group would have no voter; add one first
    start N2
    change N1 e +N2-learner
    > N1: e committed at 2
    run 200ms
    change N1 f -N1
    > N1: f refused: the group would have no voter; add one first
    members N1
    > N1 at 2: N1+N2-learner
"# }

story! { a_second_voter_is_needed_to_commit_its_own_addition, r#"
    nodes 1
    run 10ms
    > N1 is candidate t1
    > N1 is leader t1
    start N2
    change N1 c +N2
    > N1: c committed at 2
    run 150ms
    members N1
    > N1 at 5: N1+N2
    nodes 1
    run 10ms
    > N1 is candidate t1
    > N1 is leader t1
    start N2
    change N1 c +N2-learner
    > N1: c committed at 2
    run 200ms
    hold N1>N2
    change N1 d N2=voter force
    # N1 alone is not a majority of the joint configuration.
    run 300ms
    status N1
    > N1 leader t1, commit 2, last 3:t1
    members N1
    > N1 at 3: N1+N2-joining
    heal
    run 200ms
    > N1: d committed at 4
    status N1
    > N1 leader t1, commit 4, last 4:t1
    members N1
    > N1 at 4: N1+N2
"# }

story! { the_latest_configuration_in_the_log_is_used, r#"
    # N4 and N5 were added while N3 was disconnected. N3 knows only {N1 N2 N3}.
    nodes 3
    elect N1
    run 200ms
    partition N3
    start N4 N5
    change N1 c +N4 +N5
    run 1s
    > N1: c committed at 2
    > N3 is pre-candidate t1
    members N1 N3
    > N1 at 5: N1+N2+N3+N4+N5
    > N3 at 0: N1+N2+N3
    crash N1
    run 10ms
    advance-clock * 1s
    # N3 requests the votes of N1 and N2 only, and N2's log is more up to date.
    heal
    campaign N3
    deliver
    status N3
    > N3 pre-candidate t1, commit 1, last 1:t1
    campaign N2
    > N2 is pre-candidate t1
    deliver
    > N2 is candidate t2
    > N3 is follower t2
    > N2 is leader t2
    status
    > N1 down
    > N2 leader t2, commit 6, last 6:t2
    > N3 follower t2 of N2, commit 6, last 6:t2
    > N4 follower t2 of N2, commit 6, last 6:t2
    > N5 follower t2 of N2, commit 6, last 6:t2
    run 500ms
    members
    > N1 down
    > N2 at 5: N1+N2+N3+N4+N5
    > N3 at 5: N1+N2+N3+N4+N5
    > N4 at 5: N1+N2+N3+N4+N5
    > N5 at 5: N1+N2+N3+N4+N5
"# }

story! { the_leader_records_each_incarnation_once, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c +N4-learner
    run 200ms
    > N1: c committed at 2
    identify N2 N4=9
    identify N1 N4=7
    run 200ms
    members N1
    > N1 at 3: N1+N2+N3+N4-learner
    identify N1 N4=8
    run 200ms
    members N1
    > N1 at 3: N1+N2+N3+N4-learner
"# }

// Recording an incarnation does not change the voters, so a pending demotion still waits.
story! { a_pending_demotion_waits_when_an_incarnation_is_recorded, r#"
    nodes 3
    elect N1
    run 200ms
    change N1 c +N4 -N2
    run 200ms
    > N1: c committed at 2
    start N4
    partition N4
    members N1
    > N1 at 2: N1+N2-retiring+N3+N4-promoting
    identify N1 N4=4
    run 200ms
    members N1
    > N1 at 3: N1+N2-retiring+N3+N4-promoting
    heal
    run 1s
    members N1
    > N1 at 6: N1+N3+N4, removed N2
"# }

story! { a_change_is_committed_before_the_next_one_begins, r#"
    # No other node has the first change yet.
    nodes 3
    elect N1
    run 200ms
    hold N1
    change N1 c +N4-learner
    change N1 d +N5-learner
    > N1: d refused: another membership change is in progress; try again when it has ended
    members N1
    > N1 at 2: N1+N2+N3+N4-learner
    heal
    run 100ms
    > N1: c committed at 2
    change N1 e +N5-learner
    run 100ms
    > N1: e committed at 3
    members N1
    > N1 at 3: N1+N2+N3+N4-learner+N5-learner
"# }
