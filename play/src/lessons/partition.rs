//! Lesson 5: two nodes believe that they lead, and what PreVote (thesis §9.6) and CheckQuorum
//! (thesis §6.2) change about that.

use super::{N1, N2, Part, Question, about, missing};
use crate::run::{Outcome, run};

pub const PARTS: [Part; 4] = [two_leaders, with_pre_vote, without_pre_vote, without_check_quorum];
const SPLIT: f64 = 300.0;
const HEALED: f64 = 5500.0;

fn scene(settings: &str, rest: &str) -> String {
    format!("nodes=5 seed=2 {settings}; 20 campaign N1; {SPLIT} split N1 N2 | N3 N4 N5; {rest}")
}

fn two_leaders(_: u64) -> Result<Question, String> {
    let run = run(&scene("", "1000 write N1 x=1; 1000 write N4 x=2; 1500 end"))?;
    let [_, _] = run.film.leaders(995.0)[..] else { return Err(missing("second leader")) };
    let executed = [0, 1].map(|call| run.calls[call].outcome == Outcome::Executed(None));
    Ok(Question {
        setup: "A partition separates N1 and N2 from the rest, who elect a leader. Now two nodes \
                believe that they lead. One client writes x=1 on the side of N1, another x=2 on \
                the other side.",
        question: "Which writes are committed?",
        choices: vec![
            ("Both: the brain is split", executed == [true, true]),
            ("Only x=2", executed == [false, true]),
            ("Only x=1", executed == [true, false]),
            ("Neither", executed == [false, false]),
        ],
        explanation: "N1 appended x=1 and copied it to N2, but two of five commit nothing. Raft \
                      allows two leaders in different terms, because only one of them can reach a \
                      majority. N1 heard from none for an election timeout, and stepped down."
            .into(),
        ..about(&run, 280.0, 995.0)
    })
}

fn with_pre_vote(_: u64) -> Result<Question, String> {
    let setup = "The partition has lasted for seconds. N1 and N2 have timed out, and keep \
                 asking for pre-votes.";
    let reason = "With PreVote, a node first asks whether it could win. N1 and N2 could not, so \
                  they never raised their terms, and they rejoined as followers.";
    healing("", setup, reason)
}

fn without_pre_vote(_: u64) -> Result<Question, String> {
    let setup = "This is the same partition without PreVote. Followers then wait longer, so the \
                 majority had another election, with another winner. Compare the terms on both sides.";
    let reason = "Each timeout in the minority began a new term. A leader that sees a newer term \
                  must step down, so nodes that could never win have deposed a healthy leader.";
    healing("prevote=off", setup, reason)
}

fn healing(settings: &str, setup: &'static str, reason: &str) -> Result<Question, String> {
    let run = run(&scene(settings, &format!("{HEALED} heal; 7700 end")))?;
    let film = &run.film;
    let [leader] = film.leaders(HEALED)[..] else { return Err(missing("single leader")) };
    let (before, after) = (film.state(leader, HEALED).term, film.state(leader, film.end).term);
    let minority = film.state(N1, HEALED).term.max(film.state(N2, HEALED).term);
    Ok(Question {
        setup,
        question: "The partition heals. What happens to the leader of the majority?",
        choices: vec![
            ("It keeps leading", after == before),
            ("It is deposed, and an election follows", after > before),
        ],
        explanation: format!(
            "The minority returned in term {minority}, and the leader was in term {before}. {reason}"
        ),
        ..about(&run, HEALED - 200.0, HEALED - 5.0)
    })
}

fn without_check_quorum(_: u64) -> Result<Question, String> {
    let steps = "1100 write N1 x=1; 1100 read N1 x; 4000 heal; 4300 end";
    let run = run(&scene("checkquorum=off", steps))?;
    let deposed = run.film.states[N1].iter().find(|it| it.at > SPLIT && it.leader != Some(N1));
    let deposed = deposed.ok_or_else(|| missing("deposed leader"))?.at;
    Ok(Question {
        setup: "This is the same partition with PreVote, but without CheckQuorum. A client is \
                about to write and to read on N1. The partition heals at 4 s.",
        question: "How long does N1 believe that it leads?",
        choices: vec![
            ("Until a request fails", deposed < 1200.0),
            ("For about an election timeout", (1200.0..4000.0).contains(&deposed)),
            ("Until the partition heals", deposed >= 4000.0),
        ],
        explanation: format!(
            "N1 led for {:.1} s after the split, until a newer term reached it. The data stayed \
             safe, because neither a write nor a read succeeds without a majority. But its client \
             waited {:.1} s for the read. CheckQuorum ends such a leadership after an election timeout. \
             In the end another entry replaced x=1, so N1 proposed it again, to the new leader.",
            (deposed - SPLIT) / 1000.0,
            (run.calls[1].ended - run.calls[1].began) / 1000.0
        ),
        ..about(&run, 700.0, 1095.0)
    })
}
