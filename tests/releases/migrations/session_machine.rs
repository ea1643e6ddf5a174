//! Reads the data of a `SessionMachine`, which only the release before 0.1.0 has. Copy this file into
//! your program; `docs/releases.md` has the steps.
//!
//! ```text
//! snapshot   length of the table:8  the table in bincode  the snapshot of your machine
//! entry      1 lifetime:8 (open)    2 session:8 (use)    3 session:8 (close)    4 from:8 to:8 (time)
//!            5 session:8 number:8 answered:8 command
//! ```
//! Numbers are little-endian, and times are milliseconds. The log may have a command twice, so the
//! replay needs the table of sessions, with the limits that it had then.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{Cursor, Read};

use bytes::{Buf as _, Bytes};
use kontiki::machine::{Entry, Payload, StateMachine};
use kontiki::{Index, codec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const SESSIONS_MAX: usize = 65_536;
const ANSWERS_MAX: usize = 1024;

/// Gives your state machine the snapshot and the commands that a `SessionMachine` gave it.
pub(crate) struct Unwrapping<S: StateMachine> {
    machine: S,
    table: Table<S::Response>,
}

#[derive(Serialize, Deserialize)]
struct Table<R> {
    now_ms: u64,
    sessions: BTreeMap<u64, Session<R>>,
}

#[derive(Serialize, Deserialize)]
struct Session<R> {
    lifetime_ms: u64,
    used_at_ms: u64,
    answered: u64,
    answers: BTreeMap<u64, R>,
}

/// A command that was not executed before.
struct Fresh {
    session: u64,
    number: u64,
    command: Bytes,
}

impl<S: StateMachine> Unwrapping<S> {
    pub(crate) fn new(machine: S) -> Self {
        Self { machine, table: Table { now_ms: 0, sessions: BTreeMap::new() } }
    }
}

impl<R> Table<R> {
    /// Applies the entry at `index` to the table, and returns its command if that has to be executed.
    fn apply(&mut self, index: Index, mut entry: Bytes) -> Option<Fresh> {
        let kind = entry.try_get_u8().ok()?;
        let first = entry.try_get_u64_le().ok()?;
        match (kind, entry.len()) {
            (1, 0) => self.open(index.0, first),
            (2, 0) => self.sessions.get_mut(&first)?.used_at_ms = self.now_ms,
            (3, 0) => drop(self.sessions.remove(&first)),
            (4, 8) => self.advance(first, entry.get_u64_le()),
            (5, 16..) => {
                let (number, answered) = (entry.get_u64_le(), entry.get_u64_le());
                let fresh = Fresh { session: first, number, command: entry };
                return self.is_fresh(first, number, answered).then_some(fresh);
            }
            _ => {}
        }
        None
    }

    fn open(&mut self, id: u64, lifetime_ms: u64) {
        if self.sessions.len() >= SESSIONS_MAX
            && let Some((_, oldest)) =
                self.sessions.iter().map(|(id, it)| (it.used_at_ms, *id)).min()
        {
            self.sessions.remove(&oldest);
        }
        let answers = BTreeMap::new();
        self.sessions
            .insert(id, Session { lifetime_ms, used_at_ms: self.now_ms, answered: 0, answers });
    }

    fn advance(&mut self, from_ms: u64, to_ms: u64) {
        if from_ms == self.now_ms && to_ms > from_ms {
            self.now_ms = to_ms;
            self.sessions.retain(|_, it| to_ms - it.used_at_ms <= it.lifetime_ms);
        }
    }

    fn is_fresh(&mut self, session: u64, number: u64, answered: u64) -> bool {
        let Some(session) = self.sessions.get_mut(&session) else { return false };
        session.used_at_ms = self.now_ms;
        session.answered = session.answered.max(answered);
        session.answers = session.answers.split_off(&session.answered);
        number >= session.answered
            && !session.answers.contains_key(&number)
            && session.answers.len() < ANSWERS_MAX
    }
}

impl<S> StateMachine for Unwrapping<S>
where
    S: StateMachine<Response: Serialize + DeserializeOwned>,
{
    type Response = ();
    type Error = Box<dyn Error>;

    fn applied(&self) -> Index {
        self.machine.applied()
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<()>) -> Result<(), Self::Error> {
        for entry in entries {
            let mut entry = entry.clone();
            let mut fresh = None;
            if let Payload::Command(bytes) = entry.payload {
                fresh = self.table.apply(entry.index, bytes);
                let command = fresh.as_ref().map(|fresh| fresh.command.clone());
                entry.payload = command.map_or(Payload::Empty, Payload::Command);
                responses.push(());
            }
            let mut answers = Vec::new();
            self.machine.apply(&[entry], &mut answers).map_err(|error| error.to_string())?;
            if let Some(Fresh { session, number, .. }) = fresh {
                let session = self.table.sessions.get_mut(&session).ok_or("no session")?;
                session.answers.insert(number, answers.pop().ok_or("no response")?);
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Self::Error> {
        let table = codec::encode(&self.table)?;
        let state = self.machine.snapshot().map_err(|error| error.to_string())?;
        let length = Cursor::new((table.len() as u64).to_le_bytes());
        Ok(Box::new(Read::chain(length, Cursor::new(table)).chain(state)))
    }

    fn restore(&mut self, applied: Index, snapshot: &mut dyn Read) -> Result<(), Self::Error> {
        let (mut length, mut table) = ([0; 8], Vec::new());
        snapshot.read_exact(&mut length)?;
        snapshot.take(u64::from_le_bytes(length)).read_to_end(&mut table)?;
        self.table = codec::decode(&table)?;
        Ok(self.machine.restore(applied, snapshot).map_err(|error| error.to_string())?)
    }
}
