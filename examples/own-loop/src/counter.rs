//! The state machine, and the thread that owns it. All tasks pass through one queue, so they keep the
//! order of the core's effects.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::mpsc::{self, Sender};

use kontiki_core::{Index, LogPosition};
use kontiki_storage::{AppliedState, MemoryState};

use crate::Result;
use crate::clients::{Caller, Reply};
use crate::node::{Inbox, Input, spawn};

/// The only command.
pub const INCREMENT: &[u8] = b"+";

/// The replicated state.
#[derive(Default)]
pub struct Counter(u64);

impl MemoryState for Counter {
    type Response = u64;

    fn apply(&mut self, _command: &[u8]) -> u64 {
        self.0 += 1;
        self.0
    }

    fn decode(snapshot: &mut dyn Read) -> io::Result<Self> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        Ok(Self(u64::from_le_bytes(bytes)))
    }
}

/// Work that needs the state.
pub enum Task {
    Apply {
        first: Index,
        last: Index,
    },
    Install(LogPosition),
    /// Gives the caller the response to the command at this index.
    Respond(Index, Caller),
    /// Gives the caller the value, once the state has reached this index.
    Read(Index, Caller),
    /// Encodes the state for a snapshot.
    Capture,
}

/// Starts the thread, and returns its queue.
pub fn start(counter: AppliedState<Counter>, inbox: Inbox) -> Sender<Task> {
    let (sender, tasks) = mpsc::channel();
    let mut machine = Machine { counter, writers: BTreeMap::new(), readers: Vec::new() };
    spawn(inbox, move |inbox| {
        for task in tasks {
            machine.perform(task, inbox)?;
            machine.release_callers();
        }
        Ok(())
    });
    sender
}

/// The state, and the callers that wait for an index.
struct Machine {
    counter: AppliedState<Counter>,
    writers: BTreeMap<Index, Caller>,
    readers: Vec<(Index, Caller)>,
}

impl Machine {
    fn perform(&mut self, task: Task, inbox: &Inbox) -> Result {
        match task {
            Task::Apply { first, last } => {
                let applied = self.counter.apply(first, last, |index, value| {
                    if let Some(caller) = self.writers.remove(&index) {
                        caller.reply(Reply::Value(value));
                    }
                })?;
                inbox.send(Input::Core(applied))?;
            }
            Task::Install(last) => inbox.send(Input::Core(self.counter.install(last)?))?,
            Task::Respond(index, caller) => _ = self.writers.insert(index, caller),
            Task::Read(index, caller) => self.readers.push((index, caller)),
            Task::Capture => {
                let bytes = self.counter.state().0.to_le_bytes().to_vec();
                inbox.send(Input::Captured(self.counter.index(), bytes))?;
            }
        }
        Ok(())
    }

    /// Replies to the callers whose index the state has reached.
    fn release_callers(&mut self) {
        let applied = self.counter.index();
        for (_, caller) in self.readers.extract_if(.., |(index, _)| *index <= applied) {
            caller.reply(Reply::Value(self.counter.state().0));
        }
        // These commands were executed, but their responses are gone: they were in a snapshot, or were
        // applied before the leader's reply named their index.
        for (_, caller) in self.writers.extract_if(..=applied, |_, _| true) {
            caller.reply(Reply::Done);
        }
    }
}
