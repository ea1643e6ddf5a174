//! Tests that drive several Raft cores, message by message.
//!
//! `cargo test --example core_tests` runs them. docs/test/drive-the-core.md explains them.

use kontiki_testkit::cores::Cores;

fn main() {
    let mut cores = Cores::new(3);
    cores.elect(1);
    cores.settle();
    cores.propose(1, "x");
    cores.deliver("append N1>N2");
    println!("{cores}");
}

#[test]
fn a_split_vote_has_no_winner() {
    let mut cores = Cores::with_config(5, |config| config.pre_vote = false);
    cores.crash(1);
    cores.time_out(3);
    cores.time_out(5);
    cores.deliver("vote N3>N2 N5>N4");
    cores.settle();
    let votes = [2, 3, 4, 5].map(|node| cores.raft(node).vote().map(|id| id.get()));
    assert_eq!(votes, [3, 3, 5, 5].map(Some));
    assert_eq!(cores.leader(), None);

    cores.time_out(5);
    cores.settle();
    assert_eq!(cores.leader(), Some(5));
    assert_eq!(cores.raft(5).term().0, 2);
}

#[test]
fn a_node_without_a_committed_entry_cannot_win() {
    let mut cores = Cores::with_config(3, |config| config.pre_vote = false);
    cores.elect(1);
    cores.cut("N1>N3");
    cores.propose(1, "x");
    cores.settle();
    assert_eq!(cores.applied(1), ["x"]);
    cores.crash(1);

    cores.time_out(3);
    cores.settle();
    assert_eq!(cores.raft(2).term(), cores.raft(3).term(), "N2 has read the request");
    assert_eq!(cores.leader(), None);
}

#[test]
fn figure_8_a_majority_does_not_commit_an_entry_of_an_older_term() {
    let mut cores = Cores::with_config(5, |config| config.append_bytes_max = 1);
    cores.elect(1); // (a)
    cores.settle();
    cores.propose(1, "x");
    cores.deliver("append N1>N2");
    cores.crash(1);
    cores.elect(5); // (b)
    cores.crash(5);
    cores.restart(1);
    cores.elect(1); // (c)
    cores.deliver("append t3 N1>N2 N1>N3");
    cores.deliver("append-reply t3");
    cores.deliver("1 append t3 N1>N3");
    cores.deliver("append-reply t3");
    assert!((1..=3).all(|node| cores.commands(node) == ["x"]));
    assert!(cores.applied(1).is_empty());
    cores.crash(1);
    cores.restart(5);
    cores.elect(5); // (d)
    cores.settle();
    assert!((2..=5).all(|node| cores.commands(node).is_empty()));
}

#[test]
fn figure_7_a_leader_repairs_every_log() -> Result<(), Box<dyn std::error::Error>> {
    let mut cores = Cores::setup(7)
        .log(1, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6]) // The leader for term 8.
        .log(2, &[1, 1, 1, 4, 4, 5, 5, 6, 6]) // (a)
        .log(3, &[1, 1, 1, 4]) // (b)
        .log(4, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6]) // (c)
        .log(5, &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7]) // (d)
        .log(6, &[1, 1, 1, 4, 4, 4, 4]) // (e)
        .log(7, &[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3]) // (f)
        .configure(|config| config.pre_vote = false)
        .start()?;
    cores.elect(1);
    let refused = cores.ballots().iter().filter(|ballot| ballot.refusal.is_some());
    assert_eq!(
        refused.map(ToString::to_string).collect::<Vec<_>>(),
        [
            "N4 refuses N1 its vote in t8: its log ends at 11:t6, and the candidate's at 10:t6",
            "N5 refuses N1 its vote in t8: its log ends at 12:t7, and the candidate's at 10:t6",
        ]
    );

    cores.settle();
    for node in 1..=7 {
        let terms: Vec<_> = cores.log(node).iter().map(|entry| entry.term.0).collect();
        assert_eq!(terms, [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 8]);
    }
    Ok(())
}

#[test]
fn a_proposal_reports_its_outcome() {
    use kontiki_testkit::cores::{Effect, Index, Outcome, Requests};

    let mut cores = Cores::new(3);
    cores.elect(1);
    cores.settle();
    let requests = Requests::one(cores.propose(2, "x"));
    cores.settle();
    let outcome = Outcome::Committed { first: Index(2) };
    assert!(cores.take_effects().contains(&(2, Effect::Resolve { requests, outcome })));
}
