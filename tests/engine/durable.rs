//! A durable state machine that stores the client sessions in its own transactions.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kontiki::machine::{Entry, Handle, StateMachine};
use kontiki::sessions::{Answer, Outcome, Session, Sessions};
use kontiki::{Index, codec};
use kontiki_driver::sessions::{Frame, Request};
use kontiki_testkit::nodes::Nodes;

/// The state after one transaction.
#[derive(Clone, Default)]
struct Stored {
    notes: Vec<Bytes>,
    sessions: BTreeMap<Vec<u8>, Vec<u8>>,
    applied: Index,
}

/// All committed versions, oldest first. A crash may lose the newest ones.
type Database = Arc<Mutex<Vec<Stored>>>;

struct Machine {
    database: Database,
    sessions: Sessions,
    applied: Index,
}

impl Machine {
    fn open(database: &Database) -> Self {
        let stored = newest(database);
        let sessions = Sessions::from_records(stored.sessions).expect("whole");
        Self { database: Arc::clone(database), sessions, applied: stored.applied }
    }
}

fn newest(database: &Database) -> Stored {
    database.lock().expect("not poisoned").last().cloned().unwrap_or_default()
}

impl StateMachine for Machine {
    type Response = Answer;
    type Error = String;

    fn applied(&self) -> Index {
        self.applied
    }

    fn durable(&self) -> Option<Index> {
        Some(self.applied)
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), String> {
        let mut stored = newest(&self.database);
        for entry in entries {
            answers.extend(self.sessions.apply(entry, |_, command| {
                stored.notes.push(command.clone());
                codec::encode(&stored.notes.len()).map_err(|error| error.to_string())
            })?);
            self.applied = entry.index;
        }
        for (key, value) in self.sessions.take_changes() {
            match value {
                Some(value) => drop(stored.sessions.insert(key, value)),
                None => drop(stored.sessions.remove(&key)),
            }
        }
        stored.applied = self.applied;
        self.database.lock().map_err(|error| error.to_string())?.push(stored);
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        Ok(Box::new(Cursor::new([])))
    }

    fn restore(&mut self, _: Index, _: &mut dyn Read) -> Result<(), String> {
        Err("a single node never needs a snapshot".into())
    }
}

fn response(place: usize) -> Bytes {
    codec::encode(&place).expect("encoded")
}

#[tokio::test(start_paused = true)]
async fn a_repeated_command_is_not_executed_again_after_a_restart() {
    let database = Database::default();
    let ask = async |node: &Handle<Answer>, request| {
        let frame = Frame { clock_ms: 0, request };
        node.propose(frame.encode()).await.expect("committed").response.outcome
    };
    let execute = |session, number, command: &'static str| {
        let command = Bytes::from_static(command.as_bytes());
        Request::Execute { session, number, answered: 1, command }
    };

    let shared = Arc::clone(&database);
    let mut nodes = Nodes::builder(1).start_machine(move |_| Machine::open(&shared));
    let Outcome::Opened(session) = ask(&nodes[1], Request::Open { lifetime_ms: 60_000 }).await
    else {
        panic!("no session")
    };
    for (number, text) in [(1, "a"), (2, "b"), (3, "c")] {
        let executed = ask(&nodes[1], execute(session, number, text)).await;
        assert_eq!(executed, Outcome::Executed(response(number as usize)));
    }
    nodes.stop(1).await;

    // A crash may lose any number of transactions. The log applies their entries again.
    let versions = database.lock().expect("not poisoned").clone();
    for kept in 0..=versions.len() {
        *database.lock().expect("not poisoned") = versions[..kept].to_vec();
        nodes.restart(1).await.expect("restarts");
        for (number, text) in [(1, "a"), (2, "b"), (3, "c")] {
            let again = ask(&nodes[1], execute(session, number, text)).await;
            assert_eq!(again, Outcome::Executed(response(number as usize)), "{kept} kept");
        }
        assert_eq!(newest(&database).notes, ["a", "b", "c"], "{kept} kept");
        nodes.stop(1).await;
    }

    // The session of a new process does not confuse its commands with earlier ones.
    nodes.restart(1).await.expect("restarts");
    assert_eq!(Session::new(&nodes[1]).execute("a").await, Ok(response(4)));
}
