//! Lesson 4: only a node with every committed entry can win (Raft §5.4.1).

use super::{N1, N2, N3, Question, about, missing};
use crate::run::{Run, run};

/// Gives N1 three writes, N2 two and N3 one. Without PreVote and CheckQuorum, the logs are the only
/// reason to reject a candidate.
const START: &str = "nodes=3 prevote=off checkquorum=off; 20 campaign N1; 200 write N1 x=1; \
    230 cut N1>N3; 240 write N1 y=2; 270 cut N1>N2; 280 write N1 z=3; 300 power N1; 300 heal";

/// Runs the scene in which this node campaigns first.
fn head_start(node: &str, rest: &str) -> Result<Run, String> {
    run(&format!("{START}; 330 campaign {node}; {rest}"))
}

pub fn winner(_: u64) -> Result<Question, String> {
    let runs = [head_start("N2", "1500 end")?, head_start("N3", "1500 end")?];
    let mut winners: Vec<_> =
        runs.iter().filter_map(|it| Some(it.film.elected(300.0)?.0)).collect();
    winners.dedup();
    Ok(Question {
        setup: "N1 has x=1 y=2 z=3, N2 has x=1 y=2, and N3 has only x=1. Then N1 dies. The engine \
                runs this twice, with a head start for each survivor. You see the one for N3. \
                PreVote and CheckQuorum are off, so only the logs decide.",
        question: "Who can become the leader?",
        choices: vec![
            ("Whichever campaigns first", winners == [N2, N3]),
            ("Only N2", winners == [N2]),
            ("Only N3", winners == [N3]),
            ("Neither, until N1 is back", winners.is_empty()),
        ],
        explanation: "A voter rejects a candidate whose log is less up to date than its own. N3 \
                      needs the vote of N2, and never gets it. So y=2, which two of three nodes had \
                      and which was committed, survives. N2 then copies it to N3."
            .into(),
        ..about(&runs[1], 190.0, 320.0)
    })
}

pub fn lost_entry(_: u64) -> Result<Question, String> {
    let run = head_start("N2", "450 restart N1; 650 end")?;
    let film = &run.film;
    film.index_of(&film.state(N1, 460.0), "z=3").ok_or_else(|| missing("z=3 on N1"))?;
    let has_z = |node: &usize| film.index_of(&film.state(*node, film.end), "z=3").is_some();
    let holders = [N1, N2, N3].into_iter().filter(has_z).count();
    Ok(Question {
        setup: "This is the other run: N2 campaigns first. N1 is about to restart with z=3.",
        question: "What becomes of z=3?",
        choices: vec![
            ("It is copied to the others", holders == 3),
            ("It stays on N1 only", holders == 1),
            ("It is erased", holders == 0),
        ],
        explanation: format!(
            "N2 has put an entry of its own term at that index, and the leader's log wins, so N1 \
             truncated z=3. No promise was broken: the entry was never committed, and its caller \
             got: {}.",
            run.calls[2].outcome.text()
        ),
        ..about(&run, 320.0, 445.0)
    })
}
