//! The lists as a `StateMachine` with sessions, in memory or in a file of its own.

use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kontiki::host::HostedMachine;
use kontiki::machine::{Entry, StateMachine};
use kontiki::sessions::{Answer, Sessions};
use kontiki::{App, Index};
use kontiki_platform::Platform;
use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Lists;
use crate::commands::engine::files;

/// The kinds of its groups.
pub(crate) const IN_MEMORY: &str = "machine in memory";
pub(crate) const IN_FILE: &str = "machine in a file";
/// The number of entries after which the file is written again.
const SAVE_ENTRIES: u64 = 7;

pub(crate) struct ListMachine {
    state: Reader,
    file: Option<PathBuf>,
    saved: Index,
}

/// Clones share the state.
#[derive(Clone)]
pub(crate) struct Reader(Arc<Mutex<State>>);

#[derive(Default, Serialize, Deserialize)]
struct State {
    applied: u64,
    lists: Lists<1>,
    sessions: Sessions,
}

impl ListMachine {
    pub(crate) fn open(kind: &str, dir: &Path) -> io::Result<Self> {
        let file = dir.join("lists");
        let bytes = files::read(&*Platform::current().log_options().disk, &file)?;
        let state: State = bytes.as_deref().map(decode).unwrap_or_default();
        let saved = Index(state.applied);
        Ok(Self {
            state: Reader(Arc::new(state.into())),
            file: (kind == IN_FILE).then_some(file),
            saved,
        })
    }

    fn save(&mut self) -> io::Result<()> {
        if let Some(file) = &self.file {
            let bytes = encode(&*self.state.lock());
            files::replace(&*Platform::current().log_options().disk, file, &bytes)?;
            self.saved = self.applied();
        }
        Ok(())
    }
}

impl StateMachine for ListMachine {
    type Response = Answer;
    type Error = io::Error;

    fn applied(&self) -> Index {
        Index(self.state.lock().applied)
    }

    fn durable(&self) -> Option<Index> {
        self.file.as_ref().map(|_| self.saved)
    }

    fn is_quick(&self, entries: &[Entry]) -> bool {
        self.file.is_none() && entries.len() == 1
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> io::Result<()> {
        for entry in entries {
            let State { applied, lists, sessions } = &mut *self.state.lock();
            if entry.index.0 != *applied + 1 {
                // The engine would catch a panic of this thread.
                let gap = format!("a state machine gets entry {} after {applied}", entry.index);
                kontiki_platform::spawn(async move { panic!("{gap}") });
            }
            *applied = entry.index.0;
            answers.extend(sessions.apply(entry, |context, command| {
                io::Result::Ok(encode(&lists.apply(context, decode(command))))
            })?);
        }
        if self.applied().0 >= self.saved.0 + SAVE_ENTRIES { self.save() } else { Ok(()) }
    }

    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(encode(&*self.state.lock()))))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes)?;
        *self.state.lock() = State { applied: applied.0, ..decode(&bytes) };
        self.save()
    }
}

impl HostedMachine for ListMachine {
    type Reader = Reader;

    fn reader(&self) -> Reader {
        self.state.clone()
    }
}

impl Reader {
    pub(crate) fn list(&self, key: u8) -> Vec<u64> {
        self.lock().lists.list(key)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(value).expect("it can be encoded").into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    rmp_serde::from_slice(bytes).expect("the bytes are intact")
}
