//! State machines of the simulation: lists that clients append to, and a wrapper that checks any
//! state machine.

use std::any::Any;
use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kontiki_core::{Entry, Index, NodeId, Payload};
use kontiki_driver::StateMachine;
use kontiki_driver::codec::{self, CodecError};
use kontiki_driver::protocol::Fingerprint;
use kontiki_driver::sessions::{Answer, Sessions};

use super::state_disk::StateDisk;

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

/// The fingerprint of the state at each compared index, shared by all nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct StateHashes(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    first: BTreeMap<Index, (Fingerprint, NodeId)>,
    compared: u64,
    fields: Option<Fields>,
}

/// Returns the fingerprint of a state machine.
pub(super) type Fields = fn(&dyn Any) -> Result<Fingerprint, CodecError>;

impl StateHashes {
    /// Compares machines by these fields, instead of the bytes of their snapshots.
    pub(super) fn compare_by(&self, fields: Fields) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fields = Some(fields);
    }

    fn fields(&self) -> Option<Fields> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).fields
    }

    /// Checks **equal state at equal index** (Raft figure 3, State Machine Safety): the same
    /// commands in the same order produce the same state on every node, also after restarts and
    /// restored snapshots.
    fn compare(&self, at: Index, own: Fingerprint, node: NodeId) -> Result<(), String> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.compared += 1;
        let (first, by) = known.first.entry(at).or_insert_with(|| (own.clone(), node));
        let Some(path) = own.difference(first) else { return Ok(()) };
        let field = if path.is_empty() { String::new() } else { format!(", in `{path}`") };
        Err(format!(
            "equal state at equal index: the states of {node:?} and {by:?} differ at index \
             {at}{field}; `kontiki_testkit::simulation` finds the command and the cause"
        ))
    }

    /// Returns the number of compared states.
    pub(super) fn compared(&self) -> u64 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).compared
    }
}

/// The interval between two compared states, in entries.
const COMPARE_EVERY: u64 = 16;

/// A state machine under test. Checks that it receives every entry once and in order, and compares
/// its state with the other replicas. With a disk, the state machine is durable by itself.
pub(super) struct CheckedMachine<S> {
    machine: S,
    node: NodeId,
    hashes: StateHashes,
    next: Index,
    disk: Option<StateDisk>,
}

impl<S: StateMachine> CheckedMachine<S> {
    /// Creates the machine of a new process from the newest state on its disk.
    pub(super) fn start(
        machine: S,
        node: NodeId,
        hashes: StateHashes,
        disk: Option<StateDisk>,
    ) -> Result<Self, String> {
        let next = machine.applied().next();
        let kept = disk.as_ref().map(StateDisk::newest).unwrap_or_default();
        let mut checked = Self { machine, node, hashes, next, disk };
        if kept.applied > Index::ZERO {
            checked.replace(kept.applied, &mut Cursor::new(kept.bytes))?;
        }
        Ok(checked)
    }

    pub(super) fn machine(&self) -> &S {
        &self.machine
    }

    /// Compares the current state with the other replicas.
    pub(super) fn compare(&self) -> Result<(), String> {
        let fields = match self.hashes.fields() {
            Some(fields) => fields(&self.machine),
            None => Fingerprint::of_view(&hash(&self.state()?)),
        };
        self.hashes.compare(self.next.prev(), fields.map_err(|it| it.to_string())?, self.node)
    }

    fn state(&self) -> Result<Bytes, String> {
        let mut state = Vec::new();
        let mut snapshot = self.machine.snapshot().map_err(|error| error.to_string())?;
        snapshot.read_to_end(&mut state).map_err(|error| error.to_string())?;
        Ok(state.into())
    }

    fn replace(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        self.machine.restore(applied, state).map_err(|error| error.to_string())?;
        self.next = applied.next();
        self.check_applied()?;
        self.compare()
    }

    fn save(&self) -> Result<(), String> {
        let Some(disk) = &self.disk else { return Ok(()) };
        disk.on_applied(self.next.prev(), || self.state())
    }

    fn check_applied(&self) -> Result<(), String> {
        let (applied, expected) = (self.machine.applied(), self.next.prev());
        if applied == expected {
            return Ok(());
        }
        Err(format!(
            "the state machine of {:?} reports applied index {applied}, expected {expected}",
            self.node
        ))
    }
}

impl<S: StateMachine> StateMachine for CheckedMachine<S> {
    type Response = S::Response;
    type Error = String;

    fn applied(&self) -> Index {
        self.machine.applied()
    }

    fn durable(&self) -> Option<Index> {
        self.disk.as_ref().map(StateDisk::durable)
    }

    fn is_quick(&self, entries: &[Entry]) -> bool {
        self.machine.is_quick(entries)
    }

    fn apply(
        &mut self,
        entries: &[Entry],
        responses: &mut Vec<Self::Response>,
    ) -> Result<(), String> {
        for entry in entries {
            if entry.index != self.next {
                return Err(format!("applied entry {}, expected {}", entry.index, self.next));
            }
            self.next = self.next.next();
        }
        let mut rest = entries;
        while let Some(first) = rest.first() {
            let until = (COMPARE_EVERY - first.index.0 % COMPARE_EVERY) as usize + 1;
            let (now, later) = rest.split_at(rest.len().min(until));
            self.machine.apply(now, responses).map_err(|error| error.to_string())?;
            rest = later;
            if let Some(last) = now.last()
                && last.index.0 % COMPARE_EVERY == 0
            {
                let next = std::mem::replace(&mut self.next, last.index.next());
                self.compare()?;
                self.next = next;
            }
        }
        self.check_applied()?;
        self.save()
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        self.machine.snapshot().map_err(|error| error.to_string())
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        self.replace(applied, state)?;
        self.save()
    }
}

/// FNV-1a over eight bytes at a time: fast, and sufficient to tell two states apart.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let words = words.iter().map(|word| u64::from_le_bytes(*word));
    let rest = rest.iter().map(|byte| u64::from(*byte));
    words.chain(rest).chain([bytes.len() as u64]).fold(0xcbf2_9ce4_8422_2325, |hash, word| {
        (hash ^ word).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23)
    })
}
