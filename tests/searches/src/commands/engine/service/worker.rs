//! A service whose commands, reads and queries take time, and whose state a machine may fail to encode.
//! The service exists as an `App`, and as a `StateMachine` with sessions.

use std::cell::Cell;
use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki::host::HostedMachine;
use kontiki::machine::{Entry, StateMachine};
use kontiki::sessions::{Answer, Sessions};
use kontiki::{App, Context, Index, Queries, Query};
use kontiki_core::Payload;
use kontiki_testkit::world::{block_until, compute};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize, Serializer, ser};
use tokio::time::Instant;

use super::machine::{decode, encode};

/// The kinds of its groups.
pub(crate) const KIND: &str = "worker";
pub(crate) const MACHINE_KIND: &str = "worker machine";
/// The beginning of each command of the state machine. No frame of a session begins like that.
const PREFIX: &[u8] = b"work";

thread_local! {
    /// The number of scans that have begun on any replica.
    pub(crate) static SCANS: Cell<usize> = const { Cell::new(0) };
    /// The machine that cannot encode its workers.
    pub(crate) static BROKEN: Cell<Option<u64>> = const { Cell::new(None) };
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Worker {
    commands: u64,
    #[serde(serialize_with = "zero_unless_broken")]
    machine: u64,
    /// The end of the last scan. In virtual time, it stands for the lock that a reader holds.
    #[serde(skip)]
    scanned_until: Arc<Mutex<Option<Instant>>>,
}

/// Executes the commands of sessions, and bare commands too.
#[derive(Default)]
pub(crate) struct WorkerMachine {
    applied: Index,
    sessions: Sessions,
    worker: Worker,
}

impl Worker {
    pub(crate) const SCAN: Query<Self, Duration, ()> = Query::new("scan", Self::scan);
    pub(crate) const COUNT: Query<Self, (), u64> =
        Query::new("count", |worker, ()| worker.commands);

    pub(crate) fn on(machine: u64) -> Self {
        Self { machine, ..Self::default() }
    }

    pub(crate) fn scan(&self, time: Duration) {
        SCANS.set(SCANS.get() + 1);
        let mut end = self.scanned_until();
        *end = end.max(Some(compute(time)));
    }

    /// Keeps `apply` from the state for this time, like a reader on a thread of its own.
    pub(crate) fn hold(&self, time: Duration) {
        let mut end = self.scanned_until();
        *end = end.max(Some(Instant::now() + time));
    }

    fn wait_for_readers(&self) {
        if let Some(end) = *self.scanned_until() {
            block_until(end);
        }
    }

    fn scanned_until(&self) -> MutexGuard<'_, Option<Instant>> {
        self.scanned_until.lock()
    }
}

impl App for Worker {
    const QUERIES: Queries<Self> = &[&Self::SCAN, &Self::COUNT];
    /// The time that the command takes.
    type Command = Duration;
    type Response = ();

    fn apply(&mut self, _: &Context, time: Duration) {
        self.wait_for_readers();
        compute(time);
        self.commands += 1;
    }
}

impl WorkerMachine {
    /// Returns a command that takes this time.
    pub(crate) fn command(time: Duration) -> Bytes {
        [PREFIX, &encode(&time)].concat().into()
    }

    /// Takes the time of a command. Does nothing for other bytes.
    fn work(bytes: &[u8]) {
        if let Some(time) = bytes.strip_prefix(PREFIX) {
            compute(decode(time));
        }
    }
}

impl StateMachine for WorkerMachine {
    type Response = Answer;
    type Error = io::Error;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> io::Result<()> {
        self.worker.wait_for_readers();
        for entry in entries {
            self.applied = entry.index;
            if let Payload::Command(bytes) = &entry.payload {
                Self::work(bytes);
            }
            answers.extend(self.sessions.apply(entry, |_, command| {
                Self::work(command);
                io::Result::Ok(Bytes::new())
            })?);
        }
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(encode(&self.sessions))))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes)?;
        self.sessions = decode(&bytes);
        self.applied = applied;
        Ok(())
    }
}

impl HostedMachine for WorkerMachine {
    type Reader = Worker;

    fn reader(&self) -> Worker {
        self.worker.clone()
    }
}

fn zero_unless_broken<S: Serializer>(machine: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    if BROKEN.get() == Some(*machine) {
        return Err(ser::Error::custom("it is broken"));
    }
    serializer.serialize_u64(0)
}
