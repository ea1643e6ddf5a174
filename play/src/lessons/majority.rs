//! Lesson 3: an entry is committed when a majority has it on disk (Raft §5.3).

use super::{N1, N2, Question, about};
use crate::run::{Outcome, run};

const START: &str = "nodes=5; 20 campaign N1; 300 power N4; 320 power N5; 400 write N1 x=1";

pub fn three_of_five(_: u64) -> Result<Question, String> {
    let run = run(&format!("{START}; 480 end"))?;
    let write = &run.calls[0];
    Ok(Question {
        setup: "N1 leads five nodes, and two of them lose power. A client writes x=1. In the logs \
                below, a filled entry is committed and an outlined one is not.",
        question: "What happens to the write?",
        choices: vec![
            ("It is committed", write.outcome == Outcome::Executed(None)),
            ("It waits for N4 and N5", write.outcome == Outcome::Pending),
            ("It is refused", matches!(write.outcome, Outcome::NotExecuted(_))),
        ],
        explanation: format!(
            "The write took {:.0} ms: one round trip and one disk write. Three of five are a \
             majority, and any later majority includes one of these three, so no election can lose \
             the entry.",
            write.ended - write.began
        ),
        ..about(&run, 280.0, 402.0)
    })
}

pub fn two_of_five(_: u64) -> Result<Question, String> {
    let run = run(&format!("{START}; 500 power N3; 550 write N1 y=2; 3000 end"))?;
    let (film, outcome) = (&run.film, &run.calls[1].outcome);
    let index = film.index_of(&film.state(N2, film.end), "y=2");
    let is_committed = index.map(|index| index <= film.state(N1, film.end).commit);
    Ok(Question {
        setup: "N3 loses power too. N1 has not noticed yet, and a client writes y=2.",
        question: "What happens to this write?",
        choices: vec![
            ("It is committed: all running nodes have it", is_committed == Some(true)),
            ("It reaches two logs, but is not committed", is_committed == Some(false)),
            ("It reaches no log", index.is_none()),
        ],
        explanation: format!(
            "The majority is counted among all five voters, because N1 cannot tell dead nodes from \
             unreachable ones. N1 stepped down, and the caller got: {}. That is the truth, since a \
             later leader may commit the entry or replace it.",
            outcome.text()
        ),
        ..about(&run, 480.0, 552.0)
    })
}
