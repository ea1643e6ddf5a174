//! Lesson 1: random timers elect a leader, and terms order the leaders (Raft §5.1, §5.2).

use kontiki_testkit::trace::Role;

use super::{N1, N2, N3, Question, about, missing};
use crate::run::run;

const START: &str = "nodes=3 seed=7";

pub fn first(_: u64) -> Result<Question, String> {
    let run = run(&format!("{START}; 1600 end"))?;
    let film = &run.film;
    let (node, leader) = film.elected(0.0).ok_or_else(|| missing("leader"))?;
    let asking = film.first(0.0, |state| state.role == Some(Role::PreCandidate));
    let expired = asking.ok_or_else(|| missing("timeout"))?.1.at;
    Ok(Question {
        setup: "Three nodes start as followers, and none hears from a leader. The bar in each node \
                is its election timer, which was set to a random time between one and two seconds.",
        question: "Which node becomes the leader?",
        choices: vec![("N1", node == N1), ("N2", node == N2), ("N3", node == N3)],
        explanation: format!(
            "The timer of {} expired first, after {expired:.0} ms. It asked whether the others \
             would vote for it (PreVote), began term {}, and led {:.0} ms later, with votes from a \
             majority. In Raft the timers decide, not the ids. From now on its heartbeats reset the \
             other timers.",
            film.names[node],
            leader.term,
            leader.at - expired
        ),
        ..about(&run, 0.0, expired - 150.0)
    })
}

pub fn comeback(_: u64) -> Result<Question, String> {
    let run = run(&format!("{START}; 1700 power N2; 2400 restart N2; 2700 end"))?;
    let film = &run.film;
    let (successor, state) = film.elected(1700.0).ok_or_else(|| missing("second leader"))?;
    let returned = film.state(N2, film.end);
    Ok(Question {
        setup: "The leader N2 loses power, and again the first timer to expire wins. Kontiki sets \
                these timers to about half a second; lesson 6 explains its timing. N2 \
                is about to restart. Its disk still says term 1.",
        question: "What does N2 do?",
        choices: vec![
            ("It leads again", returned.role == Some(Role::Leader)),
            ("It forces a new election", returned.term > state.term),
            ("It follows its successor", returned.leader == Some(successor)),
        ],
        explanation: format!(
            "Every node starts as a follower. The first message from {} carried term {}, and a node \
             that sees a newer term adopts it. N2 then received the entries that it had missed. It \
             abstains in this term, whose election is over.",
            film.names[successor], state.term
        ),
        ..about(&run, 1600.0, 2390.0)
    })
}
