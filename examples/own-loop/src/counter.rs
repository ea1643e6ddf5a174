//! The state machine, and the thread that owns it. All tasks pass through one queue, so they keep the
//! order of the core's effects.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::mpsc::{self, Sender};

use kontiki_core::{Index, LogPosition, Snapshot};
use kontiki_storage::{AppliedState, MemoryState};

use crate::clients::{Caller, Request};
use crate::node::{Results, spawn};

/// The number of responses that are kept. A forwarded command may be applied before the leader's reply
/// names its index.
const RESPONSES_MAX: usize = 10_000;

/// The replicated state. Each command increments it.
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
    Apply(Index, Index),
    Install(LogPosition),
    Save(Snapshot),
    /// Answers the caller once the state has reached this index.
    Answer(Index, Caller),
}

/// Starts the thread, and returns its queue.
pub fn start(mut counter: AppliedState<Counter>, results: &Results) -> Sender<Task> {
    let (sender, tasks) = mpsc::channel();
    spawn(results, move |results| {
        let mut responses = BTreeMap::new();
        let mut callers = Vec::new();
        for task in tasks {
            let event = match task {
                Task::Apply(first, last) => Some(
                    counter
                        .apply(first, last, |index, value| _ = responses.insert(index, value))?,
                ),
                Task::Install(last) => Some(counter.install(last)?),
                Task::Save(snapshot) => counter.save(snapshot, &counter.state().0.to_le_bytes())?,
                Task::Answer(index, caller) => {
                    callers.push((index, caller));
                    None
                }
            };
            event.map(|event| results.send(Ok(event))).transpose()?;
            for (index, caller) in callers.extract_if(.., |(index, _)| *index <= counter.index()) {
                let reply = match (&caller.request, responses.get(&index)) {
                    (Request::Get, _) => format!("ok {}", counter.state().0),
                    (_, Some(value)) => format!("ok {value}"),
                    // A change of the members has no response, nor has a command inside a snapshot.
                    (_, None) => "ok".into(),
                };
                caller.reply(reply);
            }
            while responses.len() > RESPONSES_MAX {
                responses.pop_first();
            }
        }
        Ok(())
    });
    sender
}
