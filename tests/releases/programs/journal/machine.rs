//! A state machine with `Sessions`, which it stores in both ways: in its snapshots, and as records.
//!
//! Recorded directories depend on this type, so do not change it.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{Cursor, Read};
use std::sync::{Arc, Mutex};

use kontiki::machine::{Entry, StateMachine};
use kontiki::sessions::{Answer, Sessions};
use kontiki::{Index, codec};
use kontiki_driver::sessions::{Frame, Request};
use serde::{Deserialize, Serialize};

/// The commands of a session that never declares a response as received, so that they can be repeated.
pub(crate) const REPEATABLE: [&str; 2] = ["repeatable-early", "repeatable-late"];

#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) state: Arc<Mutex<State>>,
    applied: Index,
    /// True if `restore` takes the sessions from the records, as a durable state machine does.
    restores_records: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct State {
    /// One line for each command: its position and its name.
    pub(crate) lines: Vec<String>,
    sessions: Sessions,
    records: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Machine {
    pub(crate) fn new(restores_records: bool) -> Result<Self, Box<dyn Error>> {
        let sessions = Sessions::from_records(Vec::<(Vec<u8>, Vec<u8>)>::new())?;
        let state = State { lines: Vec::new(), sessions, records: BTreeMap::new() };
        Ok(Self { state: Arc::new(Mutex::new(state)), applied: Index::ZERO, restores_records })
    }
}

impl StateMachine for Machine {
    type Response = Answer;
    type Error = Box<dyn Error>;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), Self::Error> {
        let State { lines, sessions, records } = &mut *self.state.lock().expect("no panic");
        for entry in entries {
            answers.extend(sessions.apply(entry, |_, command| {
                let line = format!("{} {}", lines.len(), str::from_utf8(command)?);
                lines.push(line.clone());
                Ok::<_, Self::Error>(line.into())
            })?);
            self.applied = entry.index;
        }
        // A table from a snapshot records no changes.
        if self.restores_records {
            for (key, value) in sessions.take_changes() {
                match value {
                    Some(value) => records.insert(key.to_vec(), value.to_vec()),
                    None => records.remove(&key[..]),
                };
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Self::Error> {
        Ok(Box::new(Cursor::new(codec::encode(&*self.state.lock().expect("no panic"))?)))
    }

    fn restore(&mut self, applied: Index, snapshot: &mut dyn Read) -> Result<(), Self::Error> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        let mut state: State = codec::decode(&bytes)?;
        if self.restores_records {
            state.sessions = Sessions::from_records(state.records.clone())?;
        }
        *self.state.lock().expect("no panic") = state;
        self.applied = applied;
        Ok(())
    }
}

/// Returns the frame of the repeatable command at this position.
pub(crate) fn repeatable(session: u64, position: usize) -> Frame {
    let number = position as u64 + 1;
    let command = REPEATABLE[position].into();
    Frame { clock_ms: 0, request: Request::Execute { session, number, answered: 1, command } }
}
