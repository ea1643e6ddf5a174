//! The state machines that plans run on: lists that clients append to.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kontiki_core::{Entry, Index, Payload};
use kontiki_driver::sessions::{Answer, Sessions};
use kontiki_driver::{StateMachine, codec};

/// Lists by key. Each command appends one unique number.
#[derive(Debug)]
pub struct Lists {
    lists: BTreeMap<u64, Vec<u64>>,
    applied: Index,
    /// The size of the padding in each snapshot, in bytes.
    ballast: usize,
}

impl Lists {
    /// Creates a machine without lists.
    pub fn new(ballast: usize) -> Self {
        Self { lists: BTreeMap::new(), applied: Index::ZERO, ballast }
    }

    /// Returns the command that appends `number` to the list `key`.
    pub fn append(key: u64, number: u64) -> Bytes {
        let mut bytes = BytesMut::with_capacity(16);
        bytes.put_u64_le(key);
        bytes.put_u64_le(number);
        bytes.freeze()
    }

    /// Executes a command and returns the new length of its list.
    fn execute(&mut self, command: &Bytes) -> Result<u64, String> {
        let mut bytes = command.clone();
        let key = bytes.try_get_u64_le().map_err(|error| error.to_string())?;
        let number = bytes.try_get_u64_le().map_err(|error| error.to_string())?;
        let list = self.lists.entry(key).or_default();
        if list.contains(&number) {
            return Err(format!("exactly once: {number} was appended to list {key} twice"));
        }
        list.push(number);
        Ok(list.len() as u64)
    }

    /// Returns the list `key`.
    pub fn list(&self, key: u64) -> &[u64] {
        self.lists.get(&key).map_or(&[], Vec::as_slice)
    }
}

impl StateMachine for Lists {
    /// The new length of the list.
    type Response = u64;
    type Error = String;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], lengths: &mut Vec<u64>) -> Result<(), String> {
        for entry in entries {
            self.applied = entry.index;
            let Payload::Command(command) = &entry.payload else { continue };
            lengths.push(self.execute(command)?);
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        let mut bytes = BytesMut::new();
        bytes.put_u64_le(self.ballast as u64);
        bytes.put_bytes(7, self.ballast);
        for (key, list) in &self.lists {
            bytes.put_u64_le(*key);
            bytes.put_u64_le(list.len() as u64);
            list.iter().for_each(|number| bytes.put_u64_le(*number));
        }
        Ok(Box::new(Cursor::new(bytes.freeze())))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        let mut bytes = Bytes::from(bytes);
        let ballast = bytes.try_get_u64_le().map_err(|error| error.to_string())? as usize;
        if bytes.len() < ballast || bytes.split_to(ballast).iter().any(|byte| *byte != 7) {
            return Err("the snapshot padding is corrupt".into());
        }
        let mut lists = BTreeMap::new();
        while let (Ok(key), Ok(count)) = (bytes.try_get_u64_le(), bytes.try_get_u64_le()) {
            let number = |_| bytes.try_get_u64_le().map_err(|error| error.to_string());
            let list = (0..count).map(number).collect::<Result<Vec<u64>, String>>()?;
            lists.insert(key, list);
        }
        *self = Self { lists, applied, ballast };
        Ok(())
    }
}

/// Lists whose callers use sessions.
#[derive(Debug)]
pub struct SessionLists {
    pub(super) lists: Lists,
    sessions: Sessions,
}

impl SessionLists {
    pub(super) fn new(ballast: usize) -> Self {
        Self { lists: Lists::new(ballast), sessions: Sessions::default() }
    }
}

impl StateMachine for SessionLists {
    type Response = Answer;
    type Error = String;

    fn applied(&self) -> Index {
        self.lists.applied
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), String> {
        for entry in entries {
            self.lists.applied = entry.index;
            let execute = |_: &_, command: &_| {
                self.lists
                    .execute(command)
                    .map(|length| Bytes::copy_from_slice(&length.to_le_bytes()))
            };
            answers.extend(self.sessions.apply(entry, execute)?);
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        let sessions = codec::encode(&self.sessions).map_err(|error| error.to_string())?;
        let length = (sessions.len() as u64).to_le_bytes();
        let sessions = Cursor::new([&length[..], &sessions[..]].concat());
        Ok(Box::new(Read::chain(sessions, self.lists.snapshot()?)))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        let mut length = [0; 8];
        state.read_exact(&mut length).map_err(|error| error.to_string())?;
        let mut sessions = Vec::new();
        let read = (&mut *state).take(u64::from_le_bytes(length)).read_to_end(&mut sessions);
        read.map_err(|error| error.to_string())?;
        self.sessions = codec::decode(&sessions).map_err(|error| error.to_string())?;
        self.lists.restore(applied, state)
    }
}
