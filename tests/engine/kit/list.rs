//! A state machine that remembers every command.

use std::io::{self, Cursor, Read};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kontiki::machine::{Entry, Payload, StateMachine};
use kontiki::{Index, codec};

/// The applied commands and the last index. It rejects entries that arrive out of order.
#[derive(Clone, Default)]
pub struct List {
    state: Arc<Mutex<(Vec<Bytes>, Index)>>,
    /// Makes the state machine durable by itself.
    pub survives: Arc<AtomicBool>,
    /// Number of restores that will fail halfway.
    pub failing_restores: Arc<AtomicU32>,
    /// Number of restores so far.
    pub restores: Arc<AtomicU32>,
    /// Number of snapshots that will be refused.
    pub failing_snapshots: Arc<AtomicU32>,
    /// The size of the largest read of a snapshot.
    pub largest_read: Arc<AtomicUsize>,
}

impl List {
    pub fn contents(&self) -> Vec<Bytes> {
        self.state.lock().expect("not poisoned").0.clone()
    }

    /// Loses the state, like a process that kept it in memory.
    pub fn clear(&self) {
        *self.state.lock().expect("not poisoned") = Default::default();
    }

    /// Returns the state as a new process would find it.
    pub fn reopened(&self) -> Self {
        let state = self.state.lock().expect("not poisoned").clone();
        Self { state: Arc::new(Mutex::new(state)), ..self.clone() }
    }
}

impl StateMachine for List {
    type Response = usize;
    type Error = String;

    fn applied(&self) -> Index {
        self.state.lock().map_or(Index::ZERO, |list| list.1)
    }

    fn durable(&self) -> Option<Index> {
        self.survives.load(Ordering::SeqCst).then(|| self.applied())
    }

    /// Alternates between quick and slow commands.
    fn is_quick(&self, entries: &[Entry]) -> bool {
        entries.iter().all(|entry| entry.index.0 % 2 == 0)
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<usize>) -> Result<(), String> {
        for entry in entries {
            let mut list = self.state.lock().map_err(|error| error.to_string())?;
            if entry.index != list.1.next() {
                return Err(format!("entry {} came after {}", entry.index, list.1));
            }
            list.1 = entry.index;
            if let Payload::Command(command) = &entry.payload {
                match &command[..] {
                    b"fail" => return Err("no space left".into()),
                    b"panic" => {
                        drop(list);
                        panic!("requested by the test");
                    }
                    _ => {}
                }
                list.0.push(command.clone());
                responses.push(list.0.len());
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        if take_one(&self.failing_snapshots) {
            return Err("not now".into());
        }
        let list = self.state.lock().map_err(|error| error.to_string())?;
        let bytes = codec::encode(&list.0.iter().map(|it| it.to_vec()).collect::<Vec<_>>());
        let bytes = Cursor::new(bytes.map_err(|error| error.to_string())?);
        Ok(Box::new(Measured(bytes, Arc::clone(&self.largest_read))))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        self.restores.fetch_add(1, Ordering::SeqCst);
        if take_one(&self.failing_restores) {
            *self.state.lock().map_err(|error| error.to_string())? = (vec![], Index::ZERO);
            return Err("no space left during the restore".into());
        }
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        let list: Vec<Vec<u8>> = codec::decode(&bytes).map_err(|error| error.to_string())?;
        let list = list.into_iter().map(Bytes::from).collect();
        *self.state.lock().map_err(|error| error.to_string())? = (list, applied);
        Ok(())
    }
}

/// A reader that records the size of its largest read.
struct Measured(Cursor<Bytes>, Arc<AtomicUsize>);

impl Read for Measured {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).inspect(|count| _ = self.1.fetch_max(*count, Ordering::SeqCst))
    }
}

/// Decrements the counter. Returns `false` if it was zero.
fn take_one(counter: &AtomicU32) -> bool {
    counter.try_update(Ordering::SeqCst, Ordering::SeqCst, |count| count.checked_sub(1)).is_ok()
}
