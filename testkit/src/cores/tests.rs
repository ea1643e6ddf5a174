//! The controls of [`Cores`], and its messages for a test that makes a mistake.

use kontiki_core::{Index, Lease, Message, Outcome, Requests, Term};

use super::*;
use crate::conformance::writes::at;
use crate::panics;

/// Returns three nodes that N1 leads, with nothing in flight.
fn led() -> Cores {
    let mut cores = Cores::new(3);
    cores.elect(1);
    cores.settle();
    cores
}

fn lines(cores: &Cores, pattern: &str) -> Vec<String> {
    cores.messages(pattern).iter().map(describe).collect()
}

#[test]
fn a_mistake_panics_with_the_nodes_and_the_messages() {
    let mut cores = led();
    cores.crash(3);
    cores.hold("N1>N2");
    cores.hold_writes(1);
    cores.propose(1, "x");
    let state = "\
N1 leader t1, commit 1, last 2:t1, pending writes: 1
N2 follower t1 of N1, commit 1, last 1:t1
N3 down
messages in flight: 2
  N1>N2 t1 append after 1:t1, 1 entries, commit 1 (held)
  N1>N3 t1 append after 1:t1, 1 entries, commit 1";
    let fails = |problem: &str, step: fn(&mut Cores)| {
        let text = panics::catch(|| step(&mut cores.clone())).expect_err(problem);
        assert!(text.contains(problem) && text.contains(state), "{text}");
    };
    fails("no message matches `vote`", |it| it.deliver("vote"));
    fails("no message matches `t2`", |it| it.duplicate("t2"));
    fails("no message matches `N2>*`", |it| drop(it.drop("N2>*")));
    fails("that match `N3` are for crashed nodes", |it| it.deliver("N3"));
    fails("`apend` is no link, term or count, and none of pre-vote", |it| it.deliver("apend"));
    fails("there is no node `N4`", |it| it.cut("N1 | N4"));
    fails("name at least one link", |it| it.heal(""));
    fails("there is no node 0", |it| it.crash(0));
    fails("N3 has crashed", |it| it.time_out(3));
    fails("N3 has crashed", |it| _ = it.raft(3));
    fails("N2 is running", |it| it.restart(2));
    fails("N2 is running", |it| it.restart_with_empty_state(2));
    fails("N3 has crashed", |it| it.peer_gone(3, 1));
    fails("there is no node 4", |it| it.peer_gone(2, 4));
    fails("N2 has no pending write", |it| it.sync(2));
    let text = panics::catch(|| cores.elect(2)).expect_err("N1 does not answer");
    assert!(text.contains("N2 has not won in 3 campaigns"), "{text}");
}

#[test]
fn a_write_is_acknowledged_when_it_is_synced_and_lost_in_a_crash_before() {
    let mut cores = led();
    cores.hold_writes(2);
    cores.propose(1, "x");
    cores.propose(1, "y");
    cores.deliver("append N1>N2");
    assert_eq!(lines(&cores, "N2>*"), [""; 0]);
    cores.sync(2);
    assert_eq!(lines(&cores, "N2>*"), ["N2>N1 t1 append-reply match 2"]);
    assert_eq!(cores.commands(2), ["x", "y"]);
    assert_eq!(cores.durable(2).log.last_index(), Index(2));
    cores.crash(2);
    cores.restart(2);
    assert_eq!(cores.commands(2), ["x"]);
    cores.release_writes(2);
    cores.run_for(Duration::from_secs(1));
    assert_eq!(cores.applied(2), ["x", "y"]);
}

#[test]
fn messages_can_be_held_duplicated_dropped_and_replayed() {
    let mut cores = led();
    cores.hold("N1 | N2 N3");
    let request = cores.propose(1, "x");
    cores.duplicate("N1>N2");
    let dropped = cores.drop("N1>N3");
    cores.settle();
    assert_eq!(lines(&cores, ""), ["N1>N2 t1 append after 1:t1, 1 entries, commit 1"; 2]);
    cores.heal("*");
    cores.cut("N3");
    cores.settle();
    let outcome = Outcome::Committed { first: Index(2) };
    let resolved = Effect::Resolve { requests: Requests::one(request), outcome };
    assert!(cores.take_effects().contains(&(1, resolved)));
    assert_eq!([2, 3].map(|node| cores.commands(node).len()), [1, 0]);
    cores.receive(dropped[0].clone());
    assert_eq!(cores.commands(3), ["x"]);
}

#[test]
fn each_timeout_is_one_heartbeat_or_one_campaign() {
    let mut cores = led();
    cores.time_out(1);
    assert_eq!(cores.drop("heartbeat").len(), 2);
    for _ in 0..6 {
        cores.time_out(2);
        assert_eq!(cores.drop("").len(), 2);
    }
    cores.elect(2);
    assert_eq!(cores.raft(2).term(), Term(2));
}

#[test]
fn a_lease_read_needs_no_message_until_the_lease_ends() {
    let lease = Lease { clock_error_ppm: 500, margin: Duration::from_millis(50) };
    let mut cores = Cores::with_config(3, |config| config.lease = Some(lease));
    cores.run_for(Duration::from_secs(5));
    let leader = cores.leader().expect("elected");
    let is_served = |cores: &mut Cores| {
        cores.take_effects();
        cores.lease_read(leader);
        matches!(cores.take_effects()[..], [(_, Effect::ReadReady { until: Some(_), .. })])
    };
    cores.cut("*");
    assert!(is_served(&mut cores));
    cores.run_for(Duration::from_secs(1));
    assert!(!is_served(&mut cores));
}

#[test]
fn a_report_that_the_leader_is_gone_shortens_the_failover() {
    let mut silent = led();
    silent.crash(1);
    let mut reported = silent.clone();
    reported.peer_gone(2, 1);
    reported.peer_gone(3, 1);
    for cores in [&mut silent, &mut reported] {
        cores.run_for(Duration::from_millis(400));
    }
    assert_eq!(silent.leader(), None);
    assert!(reported.leader().is_some(), "{reported}");
}

#[test]
fn a_narrow_link_loses_commands_and_delivers_heartbeats() {
    let mut cores = led();
    cores.narrow("N1>N3");
    cores.propose(1, "x");
    cores.run_for(Duration::from_secs(5));
    assert_eq!([2, 3].map(|node| cores.commands(node).len()), [1, 0]);
    assert_eq!(cores.raft(3).leader().map(NodeId::get), Some(1));
    cores.heal("*");
    cores.run_for(Duration::from_secs(5));
    assert_eq!(cores.applied(3), ["x"]);
}

#[test]
fn an_empty_state_machine_is_rebuilt_from_the_snapshot_and_the_log() {
    let mut cores = Cores::with_config(3, |config| config.log_retention = Duration::ZERO);
    cores.elect(1);
    cores.propose(1, "x");
    cores.run_for(Duration::from_secs(5));
    cores.snapshot(2);
    cores.propose(1, "y");
    cores.settle();
    cores.crash(2);
    cores.take_effects();
    cores.restart_with_empty_state(2);
    assert!(cores.applied(2).is_empty());
    cores.run_for(Duration::from_secs(1));
    let last = cores.raft(2).snapshot();
    assert!(cores.take_effects().contains(&(2, Effect::Install { last })));
    assert_eq!(cores.applied(2), ["x", "y"]);
}

#[test]
fn the_same_command_may_be_proposed_twice() {
    let mut cores = Cores::new(1);
    cores.elect(1);
    cores.propose(1, "x");
    cores.propose(1, "x");
    assert_eq!(cores.applied(1), ["x", "x"]);
}

#[test]
fn a_violated_invariant_panics() {
    let mut cores = Cores::with_config(3, |config| config.pre_vote = false);
    cores.time_out(1);
    cores.time_out(2);
    cores.deliver("vote N1>N3 N2>N3");
    cores.deliver("vote-reply N3>N1");
    let mut forged = cores.drop("vote-reply N3>N2").remove(0);
    forged.message = Message::VoteReply { granted: true };
    let text = panics::catch(|| cores.receive(forged)).expect_err("two leaders in one term");
    assert!(text.contains("lead"), "{text}");
}

fn refusals(cores: &Cores, candidate: u64) -> Vec<Option<VoteRefusal>> {
    let ballots = cores.ballots().iter().filter(|ballot| ballot.candidate == candidate);
    ballots.map(|ballot| ballot.refusal).collect()
}

#[test]
fn each_refusal_of_a_vote_has_its_reason() {
    let setup = Cores::setup(5).configure(|config| config.pre_vote = false);
    let setup = setup.log(1, &[1]).log(2, &[1, 1]).term(3, 2).vote(3, 5).term(4, 9);
    let mut cores = setup.start().expect("valid");
    cores.hold_writes(5);
    cores.time_out(1);
    cores.deliver("vote");
    let expected = [
        Some(VoteRefusal::LogBehind { candidate: at(1, 1), voter: at(2, 1) }),
        Some(VoteRefusal::VotedFor(5)),
        Some(VoteRefusal::LaterTerm(Term(9))),
        None,
    ];
    assert_eq!(refusals(&cores, 1), expected);
    let text = cores.to_string();
    assert!(text.contains("\n  N3 refuses N1 its vote in t2: it has voted for N5\n"), "{text}");
    assert!(text.ends_with("\n  N5 grants N1 its vote in t2"), "{text}");

    let mut cores = led();
    cores.cluster().campaign(id_of(3));
    cores.deliver("pre-vote");
    assert_eq!(refusals(&cores, 3), [Some(VoteRefusal::HasLeader(1)); 2]);
}

#[test]
fn a_term_with_entries_gets_no_second_leader() {
    let setup = Cores::setup(3).configure(|config| config.pre_vote = false);
    let mut cores = setup.log(1, &[2]).term(3, 1).start().expect("valid");
    cores.time_out(3);
    cores.settle();
    assert_eq!(refusals(&cores, 3), [Some(VoteRefusal::VotedFor(1)); 2]);
}

#[test]
fn the_seed_decides_who_campaigns_first() {
    let leader = |seed| {
        let mut cores = Cores::setup(3).seed(seed).start().expect("valid");
        cores.run_for(Duration::from_secs(10));
        cores.leader().expect("elected")
    };
    let leaders: Vec<_> = (0..20).map(leader).collect();
    assert_eq!(leaders, (0..20).map(leader).collect::<Vec<_>>());
    assert_eq!(BTreeSet::from_iter(leaders), [1, 2, 3].into());
}

#[test]
fn a_setup_that_raft_cannot_reach_is_refused() {
    let three = || Cores::setup(3);
    let cases = [
        (Cores::setup(0), "at least one node"),
        (three().configure(|config| config.election_timeout = Duration::ZERO), "invalid settings"),
        (three().log(4, &[1]), "there is no node 4"),
        (three().term(1, 1).vote(1, 0), "there is no node 0"),
        (three().log(1, &[0]), "the log of N1 is [0]"),
        (three().log(2, &[2, 1]), "the log of N2 is [2, 1]"),
        (three().log(1, &[3]).term(1, 2), "N1 is in term 2, but has an entry of term 3"),
        (three().term(1, u64::MAX), "give terms up to"),
        (three().vote(1, 2), "a vote in term 0"),
        (three().log(1, &[1, 3]).log(2, &[2, 3]), "N1 and N2 have entries of term 3"),
        (three().log(1, &[1, 2]).log(2, &[1, 1, 2]), "differ before them: [1] and [1, 1]"),
        (three().log(1, &[2]).term(2, 1).term(3, 1), "no majority"),
        (three().log(1, &[2]).vote(2, 2).vote(3, 3), "no majority"),
    ];
    for (setup, problem) in cases {
        let error = setup.start().expect_err(problem).to_string();
        assert!(error.contains(problem), "{error}");
    }
}
