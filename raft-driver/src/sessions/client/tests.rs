use super::*;

const NOW: Instant = Instant(0);
const LONG: Duration = Duration::from_secs(5);

fn answer(outcome: Outcome) -> Answer {
    Answer { clock_ms: 0, outcome }
}

fn command() -> Call {
    Call::of_command(&[], Bytes::from_static(b"command"))
}

/// Opens this session for a call that has none, and gives the call its number.
fn open(client: &mut Client, call: &mut Call, session: u64) {
    assert!(client.prepare(call, NOW) && call.is_waiting());
    assert_eq!(client.on_answer(call, NOW, answer(Outcome::Opened(session))), None);
    assert!(client.prepare(call, NOW) && !call.is_waiting());
}

fn in_flight() -> (Client, Call) {
    let (mut client, mut call) = (Client::new(Client::LIFETIME), command());
    open(&mut client, &mut call, 7);
    (client, call)
}

/// Returns the session, the number and `answered`.
fn numbers(call: &mut Call) -> [u64; 3] {
    match Frame::decode(&call.entry()).expect("a frame").request {
        Request::Execute { session, number, answered, .. } => [session, number, answered],
        other => panic!("{other:?} is not a command"),
    }
}

#[test]
fn a_retry_repeats_the_entry() {
    let (mut client, mut call) = in_flight();
    let first = call.entry();
    assert_eq!(call.on_failure(NoAnswer::Unknown, LONG), Ok(RETRY_AFTER));
    assert!(client.prepare(&mut call, NOW + LONG));
    assert_eq!(call.entry(), first);
}

#[test]
fn a_refusal_is_reported_only_if_no_attempt_may_have_been_executed() {
    let (_, mut call) = in_flight();
    assert_eq!(call.on_failure(NoAnswer::NoLeader, LONG), Err(NoAnswer::NoLeader));
    assert_eq!(call.on_failure(NoAnswer::Overloaded, RETRY_AFTER), Err(NoAnswer::Overloaded));
    assert_eq!(call.on_failure(NoAnswer::Unknown, LONG), Ok(RETRY_AFTER));
    assert_eq!(call.on_failure(NoAnswer::NoLeader, LONG), Ok(RETRY_AFTER));
    assert_eq!(call.on_failure(NoAnswer::Stopped, LONG), Err(NoAnswer::Unknown));
}

#[test]
fn a_session_in_doubt_leaves_the_command_unexecuted() {
    let (mut client, mut call) = (Client::new(Client::LIFETIME), command());
    assert!(client.prepare(&mut call, NOW));
    assert_eq!(call.on_failure(NoAnswer::Unknown, Duration::ZERO), Err(NoAnswer::Overloaded));
    assert_eq!(call.on_failure(NoAnswer::Stopped, LONG), Err(NoAnswer::Stopped));
    open(&mut client, &mut call, 7);
    assert_eq!(call.on_failure(NoAnswer::NoLeader, LONG), Err(NoAnswer::NoLeader));
}

#[test]
fn only_a_first_attempt_continues_in_a_new_session() {
    let (mut client, mut call) = in_flight();
    assert_eq!(client.on_answer(&mut call, NOW, answer(Outcome::Expired)), None);
    open(&mut client, &mut call, 9);
    assert_eq!(numbers(&mut call), [9, 2, 2]);
    assert!(call.on_failure(NoAnswer::Unknown, LONG).is_ok());
    let end = client.on_answer(&mut call, NOW, answer(Outcome::Expired));
    assert_eq!(end, Some(Err(NoAnswer::Unknown)));
}

#[test]
fn the_oldest_call_limits_the_numbers_in_flight() {
    let (mut client, oldest) = in_flight();
    for number in 2..=RESPONSES_MAX {
        let mut call = command();
        assert!(client.prepare(&mut call, NOW));
        assert_eq!(numbers(&mut call), [7, number, 1]);
        client.end(&call);
    }
    let mut call = command();
    assert!(!client.prepare(&mut call, NOW));
    client.end(&oldest);
    assert!(client.prepare(&mut call, NOW));
    assert_eq!(numbers(&mut call), [7, RESPONSES_MAX + 1, RESPONSES_MAX + 1]);
}

#[test]
fn the_clock_is_learnt_at_the_start_and_advanced_by_an_idle_leader() {
    let mut client = Client::new(Client::LIFETIME);
    assert_eq!(client.clock_ms(NOW + LONG), 0);
    let mut tick = client.tick(NOW, false).expect("the clock is unknown");
    client.on_answer(&mut tick, NOW, Answer { clock_ms: 300, outcome: Outcome::Ticked });
    client.on_answer(&mut tick, NOW, Answer { clock_ms: 100, outcome: Outcome::Ticked });
    assert_eq!(client.clock_ms(NOW + LONG), 5300);
    assert!(client.tick(NOW + LONG, true).is_none());
    assert!(client.tick(NOW + Client::TICK, false).is_none());
    assert!(client.tick(NOW + Client::TICK, true).is_some());
}
