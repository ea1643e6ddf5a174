//! Lesson 2: two candidates tie, and only chance separates them (Raft §5.2).

use std::collections::BTreeMap;

use super::{Bar, N3, N5, Question, about, missing};
use crate::film::Film;
use crate::run::run;

/// The time at which both candidates have two votes.
const TIED: f64 = 541.0;
const END: u64 = 720;
const SEEDS: u64 = 50;

/// Reaches term 3 by two transfers. Two links lose the requests, so that each voter sees only one.
fn scene(seed: u64, end: u64) -> String {
    format!(
        "nodes=5 seed={seed} latency=20 prevote=off checkquorum=off; 10 campaign N1; \
         170 transfer N2; 310 transfer N1; 480 power N1; 500 cut N3>N4; 500 cut N5>N2; \
         500 campaign N3; 500 campaign N5; 525 heal; {end} end"
    )
}

fn is_tied(film: &Film) -> bool {
    let votes = |candidate| {
        let states = (0..5).map(|node| film.state(node, TIED));
        states.filter(|state| state.term == 4 && state.vote == Some(candidate)).count()
    };
    votes(N3) == 2 && votes(N5) == 2
}

/// Returns the last millisecond in which the winner of the tie leads. Without PreVote, a rival whose
/// timer has already fired may depose it.
fn end_of_lead(film: &Film) -> Option<u64> {
    let (node, won) = film.elected(TIED)?;
    let deposed =
        film.states[node].iter().find(|state| state.at > won.at && state.role != won.role);
    Some(deposed.map_or(END, |state| state.at.ceil() as u64 - 1))
}

pub fn tie(_: u64) -> Result<Question, String> {
    let end = end_of_lead(&run(&scene(1, END))?.film).ok_or_else(|| missing("winner"))?;
    let run = run(&scene(1, end))?;
    let film = &run.film;
    let (node, leader) =
        film.elected(TIED).filter(|_| is_tied(film)).ok_or_else(|| missing("tie with a winner"))?;
    Ok(Question {
        setup: "Five nodes are in term 3 when the leader N1 dies. N3 and N5 campaign at the same \
                moment, and get two votes each. PreVote is off here, because it avoids most ties.",
        question: "What happens next, by the rules of Raft?",
        choices: vec![
            ("N5 wins term 4, because its id is higher", leader.term == 4 && node == N5),
            ("A voter changes its vote, and N3 wins term 4", leader.term == 4 && node == N3),
            ("Term 4 has no leader, and a new term begins", leader.term > 4),
        ],
        explanation: format!(
            "A leader needs three of five votes, also while N1 is dead, and each node votes once in \
             a term. So term 4 can never have a leader. Each candidate waited for a random time, \
             and {} won term {}. That much is Raft. The speed is Kontiki's: it took {:.0} ms more, \
             where the paper waits for one to two election timeouts, here 1 to 2 s.",
            film.names[node],
            leader.term,
            leader.at - TIED
        ),
        ..about(&run, 470.0, TIED)
    })
}

pub fn certainty(_: u64) -> Result<Question, String> {
    // The seeds by the term that was won; `None` if no election succeeded before the end.
    let mut seeds: BTreeMap<Option<u64>, Vec<u64>> = BTreeMap::new();
    for seed in 1..=SEEDS {
        let film = run(&scene(seed, END))?.film;
        if is_tied(&film) {
            seeds.entry(film.elected(TIED).map(|(_, state)| state.term)).or_default().push(seed);
        }
    }
    let (latest, longest) = seeds.last_key_value().ok_or_else(|| missing("tie"))?;
    let bar = |(term, seeds): (&Option<u64>, &Vec<u64>)| {
        let label = term.map_or("won after the end".into(), |term| format!("won in term {term}"));
        Bar(label, 0.0..seeds.len() as f64, format!("{} of the runs", seeds.len()))
    };
    Ok(Question {
        setup: "The engine has run this tie many times, each with other random timers. In the Raft \
                paper, a candidate retries after one to two election timeouts, here 1 to 2 s. Kontiki \
                retries 10 to 30 ms after a refusal, for the first few rounds.",
        question: "With either timing, when does a candidate win for certain?",
        choices: vec![
            ("Never: the two keep tying", latest.is_none()),
            ("In term 5: the second round always decides", seeds.keys().eq([&Some(5)])),
            ("In no fixed term: only once it has a head start", *latest > Some(5)),
        ],
        explanation: "A candidate is sure to win only if its requests reach a majority before \
                      those of any rival. Random timers make such a head start likely in each \
                      round, but never certain. The run that you saw tied again. The counts are \
                      Kontiki's; the paper's wider range of times ties less often, but is slower."
            .into(),
        bars: seeds.iter().map(bar).collect(),
        ..about(&run(&scene(longest[0], END))?, 495.0, TIED)
    })
}
