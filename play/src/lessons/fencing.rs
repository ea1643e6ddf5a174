//! Lesson 7: Raft protects its log, but a resource outside of it needs a fencing token.

use super::{Question, about, missing};
use crate::run::run;

pub fn without_token(_: u64) -> Result<Question, String> {
    let setup = "Only the leader may write to a database outside of the group. N1 checks that it \
                 leads, and is paused just before it sends price=10, as by a long garbage \
                 collection. Its successor writes price=20.";
    let explanation = "N1 continued where it had stopped, after its check. It stepped down at \
                       once, but the write was on its way. Another check would not help, because a \
                       pause can follow any check.";
    resume("off", setup, explanation)
}

pub fn with_token(_: u64) -> Result<Question, String> {
    let setup = "The same pause again. Now each write carries a fencing token, a number that grows \
                 with each leader: here its term. The database remembers the highest token.";
    let explanation = "The write of N1 carried the token of an older leader, so the database \
                       rejected it. Only the resource can make this check at the moment of the \
                       write. In Kontiki, a leader gets its token from Node::fencing_token.";
    resume("on", setup, explanation)
}

fn resume(fencing: &str, setup: &'static str, explanation: &str) -> Result<Question, String> {
    let start = format!(
        "nodes=3 fencing={fencing}; 20 campaign N1; 200 store N1 price=5; 300 store N1 price=10; \
         310 pause N1"
    );
    let film = run(&format!("{start}; 1000 end"))?.film;
    let (successor, _) = film.elected(310.0).ok_or_else(|| missing("second leader"))?;
    let successor = &film.names[successor];
    let run = run(&format!("{start}; 1000 store {successor} price=20; 1100 resume N1; 1200 end"))?;
    let film = &run.film;
    let price = film.stored.last().map(|write| write.text.as_str());
    Ok(Question {
        setup,
        question: "N1 resumes. Which price does the database end with?",
        choices: vec![
            ("20, from the new leader", price == Some("price=20")),
            ("10, from the old leader", price == Some("price=10")),
        ],
        explanation: explanation.into(),
        ..about(&run, 250.0, 1090.0)
    })
}
