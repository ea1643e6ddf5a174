//! The controls of [`Cores`], and its messages for a test that makes a mistake.

use kontiki_core::{Index, Message, Outcome, Requests, Term};

use super::*;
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
