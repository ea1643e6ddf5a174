use std::convert::Infallible;

use super::*;
use crate::codec;

/// A durable state machine and its database.
#[derive(Clone, Default)]
struct Machine {
    sessions: Sessions,
    sum: u8,
    applied: u64,
    database: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Machine {
    fn new() -> Self {
        Self { sessions: table([]), ..Self::default() }
    }

    /// Applies a command, which adds its first byte to the sum, and stores the changes.
    fn apply_bytes(&mut self, bytes: Bytes) -> Outcome {
        self.applied += 1;
        let payload = Payload::Command(bytes);
        let entry = Entry { index: Index(self.applied), term: Term(3), payload };
        let sum = &mut self.sum;
        let answer = self.sessions.apply(&entry, |context, command| {
            assert_eq!((context.index, context.term), (entry.index, Term(3)));
            *sum += command[0];
            Ok::<_, Infallible>(Bytes::copy_from_slice(&[*sum]))
        });
        for (key, value) in self.sessions.take_changes() {
            match value {
                Some(value) => drop(self.database.insert(key, value)),
                None => assert!(self.database.remove(&key).is_some(), "the record was stored"),
            }
        }
        let answer = answer.expect("infallible").expect("a command has an answer");
        assert_eq!(Duration::from_millis(answer.clock_ms), self.sessions.time());
        answer.outcome
    }

    fn ask(&mut self, clock_ms: u64, request: Request) -> Outcome {
        self.apply_bytes(Frame { clock_ms, request }.encode())
    }

    fn open(&mut self, clock_ms: u64, lifetime_ms: u64) -> u64 {
        match self.ask(clock_ms, Request::Open { lifetime_ms }) {
            Outcome::Opened(session) => session,
            other => panic!("no session: {other:?}"),
        }
    }

    fn add(&mut self, [session, number, answered]: [u64; 3], amount: u8) -> Outcome {
        let command = Bytes::copy_from_slice(&[amount]);
        self.ask(0, Request::Execute { session, number, answered, command })
    }

    /// Returns this machine as it is after a restart, and as it is restored from a snapshot.
    fn copies(&self) -> [Self; 2] {
        let restarted = Self { sessions: table(self.database.clone()), ..self.clone() };
        let snapshot = codec::encode(&self.sessions).expect("encodable");
        let sessions = codec::decode(&snapshot).expect("decodable");
        [restarted, Self { sessions, ..self.clone() }]
    }
}

fn table(records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Sessions {
    Sessions::from_records(records).expect("undamaged records")
}

fn executed(sum: u8) -> Outcome {
    Outcome::Executed(Bytes::copy_from_slice(&[sum]))
}

#[test]
fn a_retry_gets_the_first_response_after_a_restart_and_after_a_snapshot() {
    let mut machine = Machine::new();
    let session = machine.open(0, 1000);
    assert_eq!(machine.add([session, 1, 1], 5), executed(5));
    assert_eq!(machine.add([session, 2, 1], 7), executed(12));
    for mut copy in machine.copies().into_iter().chain([machine]) {
        assert_eq!(copy.add([session, 1, 1], 5), executed(5));
        assert_eq!(copy.add([session, 2, 1], 7), executed(12));
        assert_eq!(copy.sum, 12, "nothing was executed twice");
        assert_eq!(copy.add([session, 3, 1], 1), executed(13));
    }
}

#[test]
fn sessions_do_not_share_numbers() {
    let mut machine = Machine::new();
    let (one, two) = (machine.open(0, 1000), machine.open(0, 1000));
    assert_ne!(one, two);
    assert_eq!(machine.add([one, 1, 1], 5), executed(5));
    assert_eq!(machine.add([two, 1, 1], 6), executed(11));
}

#[test]
fn answered_commands_are_forgotten_and_never_executed_again() {
    let mut machine = Machine::new();
    let session = machine.open(0, 1000);
    machine.add([session, 1, 1], 5);
    let stored = machine.database.len();
    assert_eq!(machine.add([session, 2, 2], 5), executed(10));
    assert_eq!(machine.database.len(), stored, "the new response replaces the old one");
    assert_eq!(machine.add([session, 1, 1], 5), Outcome::Forgotten, "a delayed duplicate");
    assert_eq!(machine.sum, 10);
}

#[test]
fn the_clock_never_goes_back_and_expired_sessions_execute_nothing() {
    let mut machine = Machine::new();
    let (idle, used) = (machine.open(100, 1000), machine.open(100, 1000));
    assert_eq!(machine.ask(900, Request::Tick), Outcome::Ticked);
    assert_eq!(machine.ask(500, Request::Tick), Outcome::Ticked);
    assert_eq!(machine.sessions.time(), Duration::from_millis(900));
    assert_eq!(machine.add([used, 1, 1], 1), executed(1));
    machine.ask(1100, Request::Tick);
    for mut copy in machine.copies() {
        assert_eq!(copy.add([idle, 1, 1], 1), executed(2), "not expired yet");
    }
    machine.ask(1101, Request::Tick);
    for mut copy in machine.copies().into_iter().chain([machine.clone()]) {
        assert_eq!(copy.sessions.time(), Duration::from_millis(1101));
        assert_eq!(copy.add([idle, 1, 1], 1), Outcome::Expired);
        assert_eq!(copy.add([used, 1, 1], 1), executed(1));
        assert_eq!(copy.sum, 1);
    }
    machine.ask(10_000, Request::Tick);
    assert_eq!(machine.database.len(), 1, "only the clock remains");
}

#[test]
fn the_responses_of_a_session_are_bounded() {
    let mut machine = Machine::new();
    let session = machine.open(0, 1000);
    for number in 1..=RESPONSES_MAX {
        assert!(matches!(machine.add([session, number, 1], 0), Outcome::Executed(_)));
    }
    assert_eq!(machine.add([session, RESPONSES_MAX + 1, 1], 0), Outcome::Crowded);
    assert_eq!(machine.add([session, RESPONSES_MAX + 1, 2], 0), executed(0), "one was answered");
}

#[test]
fn other_entries_change_nothing() {
    let mut machine = Machine::new();
    for bytes in [&b""[..], b"\x01", b"\x01123456789", b"\x03short", b"\x0912345678"] {
        assert_eq!(machine.apply_bytes(Bytes::copy_from_slice(bytes)), Outcome::Foreign);
    }
    let entry = Entry { index: Index(9), term: Term(4), payload: Payload::Empty };
    let answer = machine.sessions.apply(&entry, |_, _| -> Result<Bytes, ()> { panic!("no") });
    assert_eq!(answer, Ok(None));
    assert!(machine.database.is_empty());
}

#[test]
fn damaged_records_are_refused() {
    let mut machine = Machine::new();
    let session = machine.open(5, 1000);
    machine.add([session, 1, 1], 5);
    for key in machine.database.keys() {
        for records in
            [vec![(&key[..key.len() - 1], &b"12345678"[..])], vec![(&key[..], &b"1234567"[..])]]
        {
            assert!(Sessions::from_records(records).is_err(), "{key:?}");
        }
    }
}

#[test]
fn a_recorded_opening_gives_a_secret_session_that_its_copy_does_not_reset() {
    let recorded = Bytes::from_static(b"\xf5Kopen\x07\0\0\0\0\0\0\0\x10\x32\x54\x76\0\0\0\0");
    let session = 0x8000_0000_7654_3211;
    let mut machine = Machine::new();
    assert_eq!(machine.apply_bytes(recorded.clone()), Outcome::Opened(session));
    assert_eq!(machine.add([session, 1, 1], 5), executed(5));
    assert_eq!(machine.apply_bytes(recorded), Outcome::Opened(0x8000_0000_7654_3213));
    for (mut copy, (clock_ms, outcome)) in
        machine.copies().into_iter().zip([(3_600_007, executed(5)), (3_600_008, Outcome::Expired)])
    {
        copy.ask(clock_ms, Request::Tick);
        assert_eq!(copy.add([session, 1, 1], 5), outcome);
    }
}

#[test]
fn the_recorded_entries_of_format_5_end_a_session_early() {
    let opening = Bytes::from_static(
        b"\xf5Kopen\x07\0\0\0\0\0\0\0\x10\x32\x54\x76\0\0\0\0\x60\xea\0\0\0\0\0\0",
    );
    let closing = Bytes::from_static(b"\xf5Kclose\x11\x32\x54\x76\0\0\0\x80");
    let session = 0x8000_0000_7654_3211;
    for (clock_ms, is_closed, outcome) in [
        (60_007, false, executed(5)),
        (60_008, false, Outcome::Expired),
        (7, true, Outcome::Expired),
    ] {
        let mut machine = Machine::new();
        assert_eq!(machine.apply_bytes(opening.clone()), Outcome::Opened(session));
        if is_closed {
            machine.apply_bytes(closing.clone());
        }
        machine.ask(clock_ms, Request::Tick);
        assert_eq!(machine.add([session, 1, 1], 5), outcome);
    }
}

#[test]
fn a_closed_session_leaves_no_record_and_executes_nothing() {
    let mut machine = Machine::new();
    let session = machine.open(0, 1000);
    let execute =
        |number| Request::Execute { session, number, answered: 1, command: "\x01".into() };
    machine.ask(0, execute(1));
    assert_eq!(machine.sessions.response_bytes(), 1);
    machine.apply_bytes(Closing { session }.encode());
    assert_eq!(machine.ask(0, execute(2)), Outcome::Expired);
    assert_eq!((machine.sum, machine.sessions.response_bytes(), machine.database.len()), (1, 0, 0));
}

#[test]
fn a_full_table_evicts_the_least_recently_used_session_whenever_it_has_scanned() {
    use rand::{RngExt, SeedableRng};

    crate::threshold::set_shrunk(true);
    let mut rng = rand_pcg::Pcg64::seed_from_u64(0);
    let mut table = Sessions::default();
    for _ in 0..5000 {
        table.advance(table.clock_ms + u64::from(rng.random_bool(0.1)));
        let clock_ms = table.clock_ms;
        if let Some(used) = table.sessions.values_mut().nth(rng.random_range(0..30)) {
            used.used_at_ms = clock_ms;
        }
        let ages = table.sessions.iter().map(|(id, session)| (session.used_at_ms, *id));
        let oldest = ages.min().filter(|_| table.sessions.len() == SESSIONS_MAX.get());
        table.open(rng.random(), u64::MAX);
        assert!(oldest.is_none_or(|(_, id)| !table.sessions.contains_key(&id)));
    }
    assert_eq!(table.sessions.len(), SESSIONS_MAX.get());
}
