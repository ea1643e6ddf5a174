//! Flow control, and recovery from lost messages.

use crate::story;

story! { a_lost_probe_is_retried, r#"
    nodes 3 pre_vote=off
    campaign N1
    > N1 is candidate t1
    deliver vote
    deliver vote-reply
    > N1 is leader t1
    drop append
    run 100ms
    status N1
    > N1 leader t1, commit 0, last 1:t1
    run 100ms
    status
    > N1 leader t1, commit 1, last 1:t1
    > N2 follower t1 of N1, commit 1, last 1:t1
    > N3 follower t1 of N1, commit 1, last 1:t1
"# }

story! { a_full_window_of_lost_appends_is_detected, r#"
    nodes 3 inflight_appends=2 append_bytes=1
    elect N1
    run 150ms
    propose N1 a b c d e
    messages append
    > N1>N2 t1 append after 1:t1, 1 entries, commit 1
    > N1>N2 t1 append after 2:t1, 1 entries, commit 1
    > N1>N3 t1 append after 1:t1, 1 entries, commit 1
    > N1>N3 t1 append after 2:t1, 1 entries, commit 1
    drop append
    run 500ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    > N1: e committed at 6
    status
    > N1 leader t1, commit 6, last 6:t1
    > N2 follower t1 of N1, commit 6, last 6:t1
    > N3 follower t1 of N1, commit 6, last 6:t1
"# }

story! { lost_append_replies_are_detected, r#"
    nodes 3 inflight_appends=2 append_bytes=1
    elect N1
    run 150ms
    propose N1 a b c d e
    deliver append
    drop append-reply
    run 500ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    > N1: e committed at 6
    status
    > N1 leader t1, commit 6, last 6:t1
    > N2 follower t1 of N1, commit 6, last 6:t1
    > N3 follower t1 of N1, commit 6, last 6:t1
"# }

story! { a_restarted_follower_receives_the_entries_that_it_lost, r#"
    nodes 3
    elect N1
    run 150ms
    stall-disk N3
    propose N1 a b c
    run 300ms
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    crash N3
    restart N3
    log N3
    > N3 t1
    resume-disk N3
    run 500ms
    log N3
    > N3 t1 t1=a t1=b t1=c
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 follower t1 of N1, commit 4, last 4:t1
"# }

story! { entries_no_longer_in_memory_are_loaded_from_disk, r#"
    nodes 3 recent_bytes=1 append_bytes=200
    elect N1
    partition N3
    propose N1 a b c d e
    run 1s
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    > N1: e committed at 6
    > N3 is pre-candidate t1
    heal
    run 1s
    > N3 is follower t1 of N1
    status
    > N1 leader t1, commit 6, last 6:t1
    > N2 follower t1 of N1, commit 6, last 6:t1
    > N3 follower t1 of N1, commit 6, last 6:t1
"# }

story! { appends_are_limited_in_bytes, r#"
    # An entry counts about 70 bytes, so two fit into an append.
    nodes 3 append_bytes=140
    elect N1
    run 150ms
    propose N1 a b c d e
    messages append N1>N2
    > N1>N2 t1 append after 1:t1, 2 entries, commit 1
    > N1>N2 t1 append after 3:t1, 2 entries, commit 1
    > N1>N2 t1 append after 5:t1, 1 entries, commit 1
    deliver
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    > N1: d committed at 5
    > N1: e committed at 6
"# }

story! { a_proposal_over_the_entry_limit_is_refused_by_the_receiving_node, r#"
    nodes 3 entry_bytes=5
    elect N1
    run 150ms
    propose N1 toolong
    > N1: toolong refused: too large
    propose N2 toolong
    > N2: toolong refused: too large
    messages
    propose N2 right
    deliver
    > N2: right committed at 2
    run 150ms
"# }

story! { a_leader_without_a_quorum_limits_uncommitted_proposals, r#"
    nodes 3 uncommitted_bytes=200
    elect N1
    run 150ms
    partition N1
    propose N1 a
    propose N1 b c
    propose N1 d
    > N1: d refused: overloaded
    run 3s
    > N3 is pre-candidate t1
    > N3 is candidate t2
    > N3 is leader t2
    > N1 is follower t1
    > N1: a unknown
    > N1: b unknown
    > N1: c unknown
    > N1 is pre-candidate t1
"# }

story! { a_new_leader_counts_uncommitted_entries_of_earlier_terms, r#"
    nodes 3 uncommitted_bytes=200
    elect N1
    run 150ms
    hold N2>N1 N3>N1
    propose N1 a b c
    deliver append
    crash N1
    advance-clock N3 1s
    heal
    campaign N2
    > N2 is pre-candidate t1
    deliver pre-vote
    deliver pre-vote-reply
    > N2 is candidate t2
    deliver vote
    deliver vote-reply
    > N2 is leader t2
    propose N2 d
    > N2: d refused: overloaded
    deliver
    propose N2 e
    deliver
    > N2: e committed at 6
"# }

story! { a_leader_with_a_stalled_disk_limits_unapplied_entries, r#"
    # The others commit the entries, but N1 can neither apply them nor release their memory.
    nodes 3 uncommitted_bytes=200
    elect N1
    run 150ms
    stall-disk N1
    propose N1 a b
    deliver
    propose N1 c
    deliver
    propose N1 d
    > N1: d refused: overloaded
    deliver
    status
    > N1 leader t1, commit 4, last 4:t1
    > N2 follower t1 of N1, commit 4, last 4:t1
    > N3 follower t1 of N1, commit 4, last 4:t1
    resume-disk N1
    > N1: a committed at 2
    > N1: b committed at 3
    > N1: c committed at 4
    propose N1 e
    deliver
    > N1: e committed at 5
"# }

story! { a_delayed_rejection_does_not_mark_a_follower_as_regressed, r#"
    # N2 receives b before a, and rejects it. The acknowledgement of a overtakes the rejection.
    nodes 3
    elect N1
    run 150ms
    partition N3
    hold N1>N2
    propose N1 a
    propose N1 b
    duplicate 1 append N1>N2
    drop 1 append N1>N2
    messages append N1>N2
    > N1>N2 t1 append after 2:t1, 1 entries, commit 1
    > N1>N2 t1 append after 1:t1, 1 entries, commit 1
    deliver 1 append N1>N2
    deliver append N1>N2
    messages append-reply
    > N2>N1 t1 append-reply reject 2, hint 1:t1
    > N2>N1 t1 append-reply match 2
    duplicate 1 append-reply
    drop 1 append-reply
    deliver 1 append-reply
    > N1: a committed at 2
    deliver append-reply
    messages append N1>N2
    > N1>N2 t1 append after 2:t1, 1 entries, commit 2
    heal
    run 200ms
    > N1: b committed at 3
    log N2
    > N2 t1 t1=a t1=b
"# }

story! { a_follower_that_lost_acknowledged_entries_receives_them_again, r#"
    # N3 acknowledged entry 3. Then its disk is replaced by an old copy.
    nodes 3 pre_vote=off
    restore * term 3 log t1
    elect N1
    propose N1 x
    run 150ms
    > N1: x committed at 3
    partition N3
    restore N3 term 4 log t1
    heal
    run 250ms
    propose N1 y
    run 450ms
    > N1: y committed at 4
    status
    > N1 leader t4, commit 4, last 4:t4
    > N2 follower t4 of N1, commit 4, last 4:t4
    > N3 follower t4 of N1, commit 4, last 4:t4
"# }

story! { a_reply_to_an_append_of_an_older_term_is_ignored, r#"
    # An append of t1 arrives when its sender is the leader again, in t3. The reply says nothing
    # about the log of t3.
    nodes 3
    elect N1
    hold N1>N3
    propose N1 x
    deliver
    > N1: x committed at 2
    advance-clock * 1s
    elect N2
    > N1 is follower t2 of N2
    advance-clock * 1s
    campaign N1
    > N1 is pre-candidate t2
    deliver pre-vote N1>N3
    deliver
    > N1 is candidate t3
    deliver vote N1>N3
    deliver
    > N1 is leader t3
    > N2 is follower t3 of N1
    status N1
    > N1 leader t3, commit 4, last 4:t3
    messages append N1>N3
    > N1>N3 t1 append after 1:t1, 1 entries, commit 1
    > N1>N3 t3 append after 3:t2, 1 entries, commit 3
    deliver append t3
    deliver append-reply t3
    deliver append t1
    messages N3>N1
    > N3>N1 t3 heartbeat-reply round0
    deliver
"# }

story! { the_commit_index_is_sent_with_the_next_append_or_after_a_short_delay, r#"
    nodes 3 commit_notice=2ms
    elect N1
    run 150ms
    propose N1 a
    deliver append
    deliver append-reply
    > N1: a committed at 2
    messages append
    propose N1 b
    messages append
    > N1>N2 t1 append after 2:t1, 1 entries, commit 2
    > N1>N3 t1 append after 2:t1, 1 entries, commit 2
    deliver append
    deliver append-reply
    > N1: b committed at 3
    messages append commit
    advance-clock * 2ms
    run 0ms
    messages append commit
    > N1>N2 t1 commit 3
    > N1>N3 t1 commit 3
    deliver commit
    status
    > N1 leader t1, commit 3, last 3:t1
    > N2 follower t1 of N1, commit 3, last 3:t1
    > N3 follower t1 of N1, commit 3, last 3:t1
"# }

story! { a_follower_that_forwarded_a_proposal_learns_of_its_commit_immediately, r#"
    nodes 3 commit_notice=2ms
    elect N1
    run 150ms
    propose N2 a
    deliver propose
    deliver append
    deliver append-reply
    messages append commit
    > N1>N2 t1 commit 2
"# }

story! { loaded_entries_that_were_overwritten_are_discarded, r#"
    # N1 loads entries 2 and 3 of t1 for N3. Before they are loaded, N2 overwrites them as leader of
    # t2, and N1 is elected in t3. The old entry 2 must not be sent.
    nodes 3 pre_vote=off check_quorum=off recent_bytes=1
    elect N1
    run 150ms
    partition N1>N2 N1>N3
    propose N1 a
    propose N1 b
    load-latency 50ms
    heal N1>N3
    run 60ms
    hold N1 N2>N3
    campaign N2
    > N2 is candidate t2
    deliver vote N2>N3
    deliver vote-reply N3>N2
    > N2 is leader t2
    heal N1>N2 N2>N1
    deliver
    > N1 is follower t2
    > N1: a superseded
    > N1: b superseded
    log
    > N1 t1 t2
    > N2 t1 t2
    > N3 t1
    elect N1
    > N2 is follower t3
    drop N2>N3
    heal
    run 35ms
    log N3
    > N3 t1
    messages append N1>N3
    run 100ms
    log N3
    > N3 t1 t2 t3
"# }

story! { the_commit_delay_starts_with_the_first_unsent_commit_index, r#"
    # Each commit would otherwise restart the delay.
    nodes 2 commit_notice=2ms
    elect N1
    run 150ms
    propose N1 a
    deliver append
    propose N1 b
    deliver append-reply
    > N1: a committed at 2
    advance-clock * 1ms
    run 0ms
    deliver append
    deliver append-reply
    > N1: b committed at 3
    messages commit
    advance-clock * 1ms
    run 0ms
    messages commit
    > N1>N2 t1 commit 3
"# }

story! { the_commit_delay_ends_when_an_append_carries_the_commit_index, r#"
    # A steady writer would otherwise cause a needless message in each period.
    nodes 2 commit_notice=2ms
    elect N1
    run 150ms
    propose N1 a
    deliver append
    deliver append-reply
    > N1: a committed at 2
    advance-clock * 1ms
    run 0ms
    messages commit
    propose N1 b
    deliver append
    deliver append-reply
    > N1: b committed at 3
    messages commit
    advance-clock * 1ms
    run 0ms
    messages commit
    advance-clock * 1ms
    run 0ms
    messages commit
    > N1>N2 t1 commit 3
"# }

story! { a_follower_without_forwarded_proposals_learns_of_commits_after_the_delay, r#"
    nodes 3 commit_notice=2ms
    elect N1
    run 150ms
    propose N2 a
    deliver propose
    deliver append
    deliver append-reply
    deliver
    > N2: a committed at 2
    propose N1 b
    deliver append
    deliver append-reply
    > N1: b committed at 3
    messages commit
    advance-clock * 2ms
    run 0ms
    messages commit
    > N1>N2 t1 commit 3
    > N1>N3 t1 commit 3
"# }

story! { probes_take_no_space_in_the_append_window, r#"
    # N2 replies to heartbeats, but its disk is stalled. Each heartbeat is followed by a probe, and
    # y can still be sent.
    nodes 3 inflight_appends=2
    elect N1
    run 150ms
    stall-disk N2
    propose N1 x
    run 500ms
    > N1: x committed at 2
    propose N1 y
    messages append N1>N2
    > N1>N2 t1 append after 2:t1, 1 entries, commit 2
"# }

story! { a_leader_reports_a_follower_that_has_not_noticed_its_loss, r#"
    # An append reaches the old copy of N3 before a heartbeat does.
    nodes 3 pre_vote=off
    restore * term 3 log t1
    elect N1
    propose N1 x
    deliver
    > N1: x committed at 3
    restore N3 term 4 log t1
    propose N1 y
    deliver
    > N1: y committed at 4
    > N1 reports lost entries of N3: acknowledged 3, has 1
    status N3
    > N3 follower t4 of N1, commit 4, last 4:t4
"# }
