//! Lesson 4: only a node with every committed entry can win (Raft §5.4.1).

use kontiki_testkit::trace::Position;

use super::{N1, N2, N3, Question, about, missing};
use crate::film::Film;
use crate::run::{Run, run};

/// Gives N3 one write and N2 two, both of term 1. N1 also has a third, of term 2. The isolated N3
/// enters term 2 by a campaign of its own. Without PreVote and CheckQuorum, the logs are the only
/// reason to reject a candidate.
const START: &str = "nodes=3 prevote=off checkquorum=off; 20 campaign N1; 100 write N1 x=1; \
    130 cut N3; 140 write N1 y=2; 160 campaign N3; 170 restart N1; 180 campaign N1; 188 cut N1>N2; \
    280 write N1 z=3; 300 power N1; 310 heal";
/// Lets N2 win term 3, and die when only N3 has its first entry.
const THIRD_TERM: &str = "320 restart N1; 330 campaign N2; 338 cut N1; 400 power N2; 410 heal";

/// Runs the scene with a head start for each of two nodes at the time `at`. Returns the winners, and
/// the run for the second node.
fn head_starts(start: &str, at: u64, nodes: [&str; 2]) -> Result<(Vec<usize>, Run), String> {
    let run = |node| run(&format!("{start}; {at} campaign {node}; 2100 end"));
    let [first, second] = [run(nodes[0])?, run(nodes[1])?];
    let winner = |run: &Run| Some(run.film.elected(at as f64)?.0);
    let mut winners: Vec<_> = [&first, &second].into_iter().filter_map(winner).collect();
    winners.dedup();
    Ok((winners, second))
}

/// Returns the last entries of a voter and of a candidate, when it refused its vote after a time.
fn refusal(
    film: &Film,
    after: f64,
    voter: usize,
    candidate: usize,
) -> Result<[Position; 2], String> {
    let mut flights = film.flights.iter().filter(|it| it.sent > after && it.label == "no");
    let reply = flights.find(|it| (it.from, it.to) == (voter, candidate));
    let at = reply.ok_or_else(|| missing("refused vote"))?.sent;
    Ok([voter, candidate].map(|node| film.state(node, at).last_entry()))
}

pub fn winner(_: u64) -> Result<Question, String> {
    let (winners, run) = head_starts(START, 330, ["N2", "N3"])?;
    let [Position(term, voter), Position(_, candidate)] = refusal(&run.film, 330.0, N2, N3)?;
    Ok(Question {
        setup: "A node votes only for a log that is at least as up to date as its own: the last \
                entry has a later term, or the same term and at least the same index. N1 dies with \
                x=1 and y=2 of term 1, and z=3 of term 2. N2 has x=1 y=2, and N3 only x=1. The \
                engine gives each a head start, without PreVote. You see the run for N3.",
        question: "Who can become the leader?",
        choices: vec![
            ("Whichever campaigns first", winners == [N2, N3]),
            ("Only N2", winners == [N2]),
            ("Only N3", winners == [N3]),
            ("Neither, until N1 is back", winners.is_empty()),
        ],
        explanation: format!(
            "Both logs end in term {term}, so the length decides: N2 has {voter} entries and N3 has \
             {candidate}. N2 refused its vote, and N3 cannot win without it. So y=2, which two of \
             three nodes had and which was committed, survives. N2 then copied it to N3."
        ),
        ..about(&run, 270.0, 320.0)
    })
}

pub fn lost_entry(_: u64) -> Result<Question, String> {
    let run = run(&format!("{START}; 330 campaign N2; 450 restart N1; 650 end"))?;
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
            "N2 has put an entry of term 3 where N1 had begun term 2, and the leader's log wins. So \
             N1 truncated its log from there, with z=3. No promise was broken: the entry was never \
             committed, and its caller got: {}.",
            run.calls[2].outcome.text()
        ),
        ..about(&run, 320.0, 445.0)
    })
}

pub fn shorter_log(_: u64) -> Result<Question, String> {
    let (winners, run) = head_starts(&format!("{START}; {THIRD_TERM}"), 430, ["N3", "N1"])?;
    let [voter, candidate] = refusal(&run.film, 430.0, N3, N1)?;
    if voter.1 >= candidate.1 {
        return Err(missing("shorter log"));
    }
    Ok(Question {
        setup: "In this run N1 is back sooner, but is then isolated and keeps z=3. N2 wins term 3, \
                copies its first entry to N3, and dies. N1 is connected again, with the longest log. \
                The engine gives each survivor a head start. You see the run for N1.",
        question: "Who can become the leader now?",
        choices: vec![
            ("Whichever campaigns first", winners == [N3, N1]),
            ("Only N1, with the longer log", winners == [N1]),
            ("Only N3, with the shorter log", winners == [N3]),
        ],
        explanation: format!(
            "The last term counts before the length. N1 has {} entries and ends in term {}; N3 has \
             {} and ends in term {}, so N3 refused its vote. Its last entry was committed, and N1 \
             would have overwritten it.",
            candidate.1, candidate.0, voter.1, voter.0
        ),
        ..about(&run, 315.0, 425.0)
    })
}
