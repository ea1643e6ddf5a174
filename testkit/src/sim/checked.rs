//! The wrapper around every simulated state machine. It hides the machine's type, and checks what
//! the machine is given and what it computes.

use std::any::Any;
use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{Entry, Index, NodeId};
use kontiki_driver::StateMachine;
use kontiki_driver::codec::CodecError;
use kontiki_driver::protocol::Fingerprint;
use parking_lot::Mutex;

use super::state_disk::StateDisk;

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
pub(super) type Fields = fn(&CheckedMachine) -> Result<Fingerprint, CodecError>;

impl StateHashes {
    /// Compares machines by these fields, instead of the bytes of their snapshots.
    pub(super) fn compare_by(&self, fields: Fields) {
        self.0.lock().fields = Some(fields);
    }

    fn fields(&self) -> Option<Fields> {
        self.0.lock().fields
    }

    /// Checks **equal state at equal index** (Raft figure 3, State Machine Safety): the same
    /// commands in the same order produce the same state on every node, also after restarts and
    /// restored snapshots.
    fn compare(&self, at: Index, own: Fingerprint, node: NodeId) -> Result<(), String> {
        let mut known = self.0.lock();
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
        self.0.lock().compared
    }
}

/// The interval between two compared states, in entries.
const COMPARE_EVERY: u64 = 16;

/// The response of any state machine.
pub type Reply = Box<dyn Any + Send>;

/// A state machine whose type the simulator does not know.
pub(crate) type AnyMachine = Box<dyn Untyped>;

pub(crate) trait Untyped: StateMachine<Response = Reply, Error = String> + Any {}

impl<S: StateMachine<Response = Reply, Error = String>> Untyped for S {}

/// Hides the type of a state machine. [`CheckedMachine::typed`] reveals it.
pub(super) fn erase<S: StateMachine>(machine: S) -> AnyMachine {
    Box::new(Erased(machine))
}

pub(super) fn typed_response<S: StateMachine>(reply: Reply) -> S::Response {
    *reply.downcast().expect("the response is of this state machine")
}

struct Erased<S>(S);

impl<S: StateMachine> StateMachine for Erased<S> {
    type Response = Reply;
    type Error = String;

    fn applied(&self) -> Index {
        self.0.applied()
    }

    fn apply(&mut self, entries: &[Entry], replies: &mut Vec<Reply>) -> Result<(), String> {
        let mut responses = Vec::new();
        self.0.apply(entries, &mut responses).map_err(|error| error.to_string())?;
        replies.extend(responses.into_iter().map(|response| Box::new(response) as Reply));
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        self.0.snapshot().map_err(|error| error.to_string())
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        self.0.restore(applied, state).map_err(|error| error.to_string())
    }
}

/// A state machine under test. Checks that it receives every entry once and in order, and compares
/// its state with the other replicas. With a disk, the state machine is durable by itself.
pub(crate) struct CheckedMachine {
    machine: AnyMachine,
    node: NodeId,
    hashes: Option<StateHashes>,
    next: Index,
    disk: Option<StateDisk>,
}

impl CheckedMachine {
    /// Creates the machine of a new process from the newest state on its disk.
    pub(super) fn start(
        machine: AnyMachine,
        node: NodeId,
        hashes: Option<StateHashes>,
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

    /// Returns the machine that the simulator was given.
    pub(crate) fn inner<M: Any>(&self) -> &M {
        (&*self.machine as &dyn Any).downcast_ref().expect("the machine has this type")
    }

    /// Returns a machine whose type was [erased](erase).
    pub(super) fn typed<S: StateMachine>(&self) -> &S {
        &self.inner::<Erased<S>>().0
    }

    /// Compares the current state with the other replicas.
    pub(super) fn compare(&self) -> Result<(), String> {
        let Some(hashes) = &self.hashes else { return Ok(()) };
        let fields = match hashes.fields() {
            Some(fields) => fields(self),
            None => Fingerprint::of_view(&hash(&self.state()?)),
        };
        hashes.compare(self.next.prev(), fields.map_err(|it| it.to_string())?, self.node)
    }

    fn state(&self) -> Result<Bytes, String> {
        let mut state = Vec::new();
        let mut snapshot = self.machine.snapshot()?;
        snapshot.read_to_end(&mut state).map_err(|error| error.to_string())?;
        Ok(state.into())
    }

    fn replace(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        self.machine.restore(applied, state)?;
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

impl StateMachine for CheckedMachine {
    type Response = Reply;
    type Error = String;

    fn applied(&self) -> Index {
        self.machine.applied()
    }

    fn durable(&self) -> Option<Index> {
        self.disk.as_ref().map(StateDisk::durable)
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<Reply>) -> Result<(), String> {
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
            self.machine.apply(now, responses)?;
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
        self.machine.snapshot()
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
