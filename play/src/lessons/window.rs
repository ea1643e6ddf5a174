//! Lesson 6: the time from the death of a leader to the first commit of its successor.

use kontiki_testkit::trace::Role;

use super::{Bar, N1, Question, about, missing};
use crate::run::{Call, Outcome, Run, run};

const DIES: u64 = 450;
/// The shortest and the longest time of a message and of a disk write in this scene.
const MESSAGE_MS: [f64; 2] = [0.8, 1.0];
const SYNC_MS: [f64; 2] = [0.2, 2.0];

/// Runs the scene with these calls, and measures the window.
fn measure(timeout_ms: u64, calls: &str) -> Result<(Run, f64), String> {
    let end = DIES + timeout_ms.min(1000) * 4 / 5;
    let scene = format!(
        "nodes=3 seed=3 latency=1 timeout={timeout_ms}; 10 campaign N1; 100 write N1 x=1; \
         {DIES} power N1; {calls}{end} end"
    );
    let run = run(&scene)?;
    let committed = run.film.state(N1, DIES as f64).commit;
    let first = run.film.first(0.0, |it| it.role == Some(Role::Leader) && it.commit > committed);
    let window = first.ok_or_else(|| missing("second leader"))?.1.at - DIES as f64;
    Ok((run, window))
}

/// Computes the shortest and the longest window if the first campaign succeeds.
fn bounds(timeout: f64) -> [f64; 2] {
    let heartbeat = timeout / 10.0;
    // The silence began with the last heartbeat, which may have been in flight.
    let silence = [timeout / 2.0 - heartbeat, timeout / 2.0 + MESSAGE_MS[1]];
    let random_delay = [heartbeat * 0.1, heartbeat * 0.3];
    // The pre-vote, the vote and the first entry take a round trip each. The votes of the candidate
    // and of the voter are synced, and so is the entry.
    [0, 1].map(|it| silence[it] + random_delay[it] + 6.0 * MESSAGE_MS[it] + 3.0 * SYNC_MS[it])
}

fn span(label: &str, ms: f64) -> Bar {
    Bar(label.into(), 0.0..ms, format!("{ms:.0} ms"))
}

pub fn length(timeout_ms: u64) -> Result<Question, String> {
    let (run, window) = measure(timeout_ms, "")?;
    let timeout = timeout_ms as f64;
    let [least, most] = bounds(timeout);
    Ok(Question {
        setup: "The leader sends ten heartbeats per election timeout, and a message takes 1 ms. \
                Its machine loses power, so the others notice only silence. In the Raft paper, they \
                wait for one to two election timeouts. Kontiki has a rule of its own: it watches \
                how regular the heartbeats are.",
        question: "How long is it in Kontiki until a new leader commits?",
        choices: vec![
            ("About one heartbeat interval", window < timeout * 0.25),
            ("About half an election timeout", (timeout * 0.25..timeout * 0.8).contains(&window)),
            ("One to two timeouts, as in the paper", window >= timeout * 0.8),
        ],
        explanation: format!(
            "The Raft paper waits for one to two timeouts, here {timeout} to {} ms. Kontiki gives up \
             on regular heartbeats after half a timeout, because PreVote makes a false alarm \
             harmless. The bounds add a random delay, three round trips and three disk writes. A \
             second campaign would add more.",
            timeout * 2.0
        ),
        bars: vec![
            span("computed minimum", least),
            span("this run", window),
            span("computed maximum", most),
        ],
        ..about(&run, DIES as f64 - timeout / 10.0, DIES as f64)
    })
}

pub fn calls(timeout_ms: u64) -> Result<Question, String> {
    let [early, late] = [10, 35].map(|percent| DIES + timeout_ms.min(1000) * percent / 100);
    let calls =
        format!("{early} read N2 x; {early} write N2 y=2; {late} read N3 x; {late} write N3 z=3; ");
    let (unretried, _) = measure(timeout_ms, &calls)?;
    let doubtful = unretried.calls.iter().filter(|call| call.outcome == Outcome::Unknown);
    let again = doubtful.map(|call| call.ended.ceil() as u64).max();
    let again = again.ok_or_else(|| missing("write with an unknown outcome"))?;
    let retries = format!("{again} write N2 y=2; {again} write N3 z=3; ");
    let (run, window) = measure(timeout_ms, &format!("{calls}{retries}"))?;
    let [least, most] = bounds(timeout_ms as f64);
    let tried = &run.calls[1..];
    let closes = DIES as f64 + window;
    let has_waited =
        |call: &Call| matches!(call.outcome, Outcome::Executed(_)) && call.ended >= closes;
    let reads = [&tried[0], &tried[2]];
    let reads_wait = reads.into_iter().all(has_waited);
    let writes_succeed = tried[4..].iter().all(has_waited);
    let extent = |call: &Call| call.began - DIES as f64..call.ended - DIES as f64;
    let attempts = ["", ", first attempt", "", ", first attempt", ", retry", ", retry"];
    let bar = |(call, attempt): (&Call, &str)| {
        Bar(format!("{}{attempt}", call.text), extent(call), call.outcome.text())
    };
    let window = span(&format!("window, computed {least:.0} to {most:.0} ms"), window);
    Ok(Question {
        setup: "The leader is dead, and the followers do not know yet. Clients are about to read \
                and to write on both of them. In the Raft paper a follower redirects its clients; in \
                Kontiki it forwards their calls to the leader, and Node::execute retries them.",
        question: "What do the clients see in Kontiki?",
        choices: vec![
            ("All calls wait, and then succeed", reads_wait && writes_succeed),
            ("Reads return at once, and writes wait", reads.iter().any(|it| it.ended < closes)),
            ("Reads wait, and writes fail", reads_wait && !writes_succeed),
        ],
        explanation: "A follower cannot know whether its state is current, so a read needs a leader \
                      too. The writes were forwarded to the dead leader, which might have taken them. \
                      So their first attempts had an unknown outcome, and the new leader got them \
                      again. Node::execute does that in a session, so that a write counts once."
            .into(),
        bars: [window].into_iter().chain(tried.iter().zip(attempts).map(bar)).collect(),
        ..about(&run, DIES as f64 - 5.0, early as f64 - 1.0)
    })
}
