//! The sequential model: one copy of each release that executes the log and never restarts.
//!
//! ```text
//!   the first node to apply an entry ──▶ log ──▶ a reference for each release ──▶ records
//!   every node, after each entry and each snapshot ◀──────── is compared with ───────┘
//! ```
//! The order of the log is the order in which the calls take effect. So the calls are linearizable
//! if each is executed at most once, has the response of the model, and comes after all calls that
//! had ended when it began. No search for another order is needed.

mod copies;
mod difference;
mod explain;
mod hosted;

use std::any::TypeId;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{Entry, Index, NodeId, Payload};
use kontiki_driver::protocol::{Fingerprint, Response};
use parking_lot::{Mutex, MutexGuard};

use super::finding::{Finding, FindingKind};
use super::release::{Checks, Instance, Release};
use super::service::{Command, Detail, Kind, Reply, executed};
use crate::panics;
use crate::trace::Position;
use explain::Subject;
pub(super) use hosted::{Hosted, look_at};

/// The most bytes of past states that a reference keeps, to show their values.
const VALUES_BYTES_MAX: usize = 64 << 20;

/// The model of a group. Clones share it.
#[derive(Clone, Default)]
pub(super) struct SharedModel(Arc<Mutex<Model>>);

impl SharedModel {
    pub(super) fn lock(&self) -> MutexGuard<'_, Model> {
        self.0.lock()
    }
}

#[derive(Default)]
pub(super) struct Model {
    references: Vec<Reference>,
    log: Vec<Entry>,
    /// The call and the command of each entry that was proposed. Retries repeat an entry.
    proposed: HashMap<Bytes, (usize, Command)>,
    fates: HashMap<usize, Fate>,
    /// The state at the last activation. A later release need not read the entries before it.
    base: Base,
    /// The releases that have taken a snapshot at each index.
    snapshots: Vec<(Index, TypeId)>,
    /// Zero before an app is founded, and for a state machine.
    pub(super) active_version: u32,
    /// The nodes that have to stop because they are below the active version.
    pub(super) outdated: Vec<(NodeId, String)>,
    pub(super) finding: Option<Finding>,
}

type Base = Option<(Index, Bytes)>;

/// The model's knowledge of a call in a session.
#[derive(Clone, Copy)]
enum Fate {
    Executed(Index),
    Refused,
}

struct Reference {
    release: Release,
    /// `None` after an entry that the release cannot apply.
    instance: Option<Box<dyn Instance>>,
    checks: Checks,
    base: Base,
    /// The state and the response after each entry that has a command or changes the state. Every
    /// entry changes a state that contains its applied index.
    records: BTreeMap<Index, (Fingerprint, Option<Reply>)>,
    values: VecDeque<(Index, Vec<u8>)>,
    values_bytes: usize,
}

impl Model {
    /// Adds the reference of a release, unless it has one or is below the active version.
    pub(super) fn add(&mut self, release: &Release, checks: Checks) -> Result<(), Finding> {
        if self.reference(release).is_some() || release.version < self.active_version {
            return Ok(());
        }
        let stop = |reason| {
            Finding::new(FindingKind::Stop, format!("`{}` cannot start: {reason}", release.name))
        };
        self.references.push(Reference {
            release: release.clone(),
            instance: Some(start(release, &self.base).map_err(stop)?),
            checks,
            base: self.base.clone(),
            records: BTreeMap::new(),
            values: VecDeque::new(),
            values_bytes: 0,
        });
        let number = self.references.len() - 1;
        for entry in self.entries_after(&self.base).to_vec() {
            self.advance(number, &entry)?.map_err(stop)?;
        }
        Ok(())
    }

    pub(super) fn on_propose(&mut self, entry: Bytes, call: usize, command: &Command) {
        self.proposed.insert(entry, (call, command.clone()));
    }

    /// Returns the text of each committed command, with the position of its entry.
    pub(super) fn commands(&self) -> Vec<(Position, String)> {
        let command = |entry: &Entry| {
            let (_, command) = self.command_of(entry)?;
            Some((entry.position().into(), command.text()))
        };
        self.log.iter().filter_map(command).collect()
    }

    /// Records that a caller was told that its command is not executed.
    pub(super) fn on_refusal(&mut self, call: usize) -> Result<(), Finding> {
        match self.fates.insert(call, Fate::Refused) {
            Some(Fate::Executed(index)) => {
                Err(self.not_linearizable(index, "is reported as not executed"))
            }
            Some(Fate::Refused) | None => Ok(()),
        }
    }

    /// Checks the response that a caller has received from the entry at `index`, after calls up to
    /// `floor` had ended. Returns the index at which the command was executed.
    pub(super) fn on_response(
        &self,
        call: usize,
        release: &Release,
        (index, reply): (Index, &Reply),
        floor: Index,
    ) -> Result<Index, Finding> {
        let index = match self.fates.get(&call) {
            Some(Fate::Executed(first)) => *first,
            Some(Fate::Refused) | None => index,
        };
        if index <= floor {
            return Err(self.not_linearizable(index, "precedes a call that had ended before it"));
        }
        let expected = self.reference(release).and_then(|it| it.records.get(&index));
        match expected.and_then(|(_, expected)| (release.differ)(reply, expected.as_ref()?)) {
            Some([is, should]) => {
                Err(self.not_linearizable(index, &format!("is answered {is}, and not {should}")))
            }
            None => Ok(index),
        }
    }

    /// Executes the log again on a new instance of each release, and compares it with the records.
    pub(super) fn replay(&self) -> Result<(), Finding> {
        for reference in &self.references {
            let Ok(mut instance) = start(&reference.release, &reference.base) else { continue };
            for entry in self.entries_after(&reference.base) {
                let Ok(reply) = instance.apply_one(entry) else { break };
                let Some(reply) = reply else { continue };
                self.compare(reference, &Subject::Replay, &*instance, [(entry.index, &reply)])?;
            }
        }
        Ok(())
    }

    /// Lets all references apply an entry, unless they have.
    fn append(&mut self, entry: &Entry) -> Result<(), Finding> {
        if entry.index.0 <= self.log.len() as u64 {
            return Ok(());
        }
        self.log.push(entry.clone());
        for number in 0..self.references.len() {
            // A release may be too old for the entry. If one of its nodes meets it, that node stops.
            if self.advance(number, entry)?.is_err() {
                self.references[number].instance = None;
            }
        }
        if self.command_of(entry).is_none() {
            self.note_activation(entry.index);
        }
        Ok(())
    }

    /// Applies an entry to a reference, and checks the result. The inner error is the machine's.
    fn advance(&mut self, number: usize, entry: &Entry) -> Result<Result<(), String>, Finding> {
        let index = entry.index;
        let Some(mut instance) = self.references[number].instance.take() else { return Ok(Ok(())) };
        let reply = match panics::catch(|| instance.apply_one(entry)) {
            Ok(Ok(reply)) => reply.filter(|_| instance.is_founded()),
            Ok(Err(reason)) => return Ok(Err(reason)),
            Err(_) => return Err(self.panicked(FindingKind::Panic, "`apply`", index)),
        };
        if let Some(reply) = &reply {
            let kind = self.references[number].release.kind;
            let response = executed(reply).ok().filter(|_| kind == Kind::App);
            if response.is_some_and(|response| Response::panicked_at(response).is_some()) {
                return Err(self.panicked(FindingKind::Panic, "`apply`", index));
            }
            let command = self.first_execution(kind, entry, reply)?;
            let checks = &mut self.references[number].checks;
            if panics::catch(|| checks(&*instance, command.as_ref().map(|it| (it, reply)))).is_err()
            {
                return Err(self.panicked(
                    FindingKind::Invariant,
                    "an invariant or a check",
                    index,
                ));
            }
            // The snapshots of state machines may have another format in each release.
            for earlier in self.references[..number].iter().filter(|_| kind == Kind::App) {
                let subject = Subject::Release(&self.references[number].release);
                self.compare(earlier, &subject, &*instance, [(index, reply)])?;
            }
        }
        if instance.is_founded()
            && let Err(reason) = self.references[number].record(index, &*instance, reply)
        {
            let text = format!("cannot encode the state after {}: {reason}", self.name(index));
            return Err(Finding::new(FindingKind::Stop, text));
        }
        self.references[number].instance = Some(instance);
        Ok(Ok(()))
    }

    /// Returns the command of a caller if this entry has executed it, and checks **exactly once**.
    fn first_execution(
        &mut self,
        kind: Kind,
        entry: &Entry,
        reply: &Reply,
    ) -> Result<Option<Command>, Finding> {
        let Some((call, command)) = self.command_of(entry).cloned() else { return Ok(None) };
        if kind == Kind::Plain {
            return Ok(Some(command));
        }
        if executed(reply).is_err() {
            return Ok(None);
        }
        let fate = *self.fates.entry(call).or_insert(Fate::Executed(entry.index));
        match fate {
            Fate::Executed(first) if first == entry.index => Ok(Some(command)),
            Fate::Executed(first) if self.entry(first).payload == entry.payload => Ok(None),
            Fate::Executed(_) => Err(self.not_linearizable(entry.index, "is executed twice")),
            Fate::Refused => {
                Err(self.not_linearizable(entry.index, "was reported as not executed"))
            }
        }
    }

    /// Keeps the state as the base of later releases if the entry has activated a version.
    fn note_activation(&mut self, index: Index) {
        let mut instances = self.references.iter().filter_map(|it| it.instance.as_ref());
        let Some(instance) = instances.find(|instance| instance.is_founded()) else { return };
        let Some(overview) = instance.overview() else { return };
        let before = std::mem::replace(&mut self.active_version, overview.active_version);
        let mut state = Vec::new();
        if (1..self.active_version).contains(&before)
            && instance.snapshot().is_ok_and(|mut it| it.read_to_end(&mut state).is_ok())
        {
            self.base = Some((index, state.into()));
        }
    }

    fn founded_at(&self) -> Option<Index> {
        self.references[0].records.keys().next().copied()
    }

    /// Compares the responses of an instance and its present state with a reference.
    fn compare<'a>(
        &self,
        reference: &Reference,
        subject: &Subject<'_>,
        instance: &dyn Instance,
        replies: impl IntoIterator<Item = (Index, &'a Reply)>,
    ) -> Result<(), Finding> {
        let applied = instance.applied();
        let is_recorded = reference.records.last_key_value().is_some_and(|(at, _)| *at >= applied)
            || reference.instance.is_some();
        if let Some((index, (expected, _))) = reference.records.range(..=applied).next_back()
            && is_recorded
            && let Ok(seen) = instance.see(Detail::Fingerprint)
            && let Some(field) = seen.fingerprint.difference(expected)
        {
            return Err(self.other_state(reference, subject, instance, *index, &field));
        }
        let differ = subject.release().unwrap_or(&reference.release).differ;
        for (index, reply) in replies {
            let expected = reference.records.get(&index);
            if let Some(responses) =
                expected.and_then(|(_, expected)| differ(reply, expected.as_ref()?))
            {
                return Err(self.other_response(reference, subject, index, responses));
            }
        }
        Ok(())
    }

    fn reference(&self, release: &Release) -> Option<&Reference> {
        self.references.iter().find(|reference| reference.release.id == release.id)
    }

    fn entry(&self, index: Index) -> &Entry {
        &self.log[index.0 as usize - 1]
    }

    fn entries_after(&self, base: &Base) -> &[Entry] {
        &self.log[base.as_ref().map_or(0, |(index, _)| index.0 as usize)..]
    }

    fn command_of(&self, entry: &Entry) -> Option<&(usize, Command)> {
        let Payload::Command(bytes) = &entry.payload else { return None };
        self.proposed.get(bytes)
    }
}

impl Reference {
    fn record(
        &mut self,
        index: Index,
        instance: &dyn Instance,
        reply: Option<Reply>,
    ) -> Result<(), String> {
        let seen = instance.see(Detail::Value)?;
        let last = self.records.values().next_back();
        if reply.is_none() && last.is_some_and(|(it, _)| seen.fingerprint.difference(it).is_none())
        {
            return Ok(());
        }
        self.records.insert(index, (seen.fingerprint, reply));
        self.values_bytes += seen.value.len();
        self.values.push_back((index, seen.value));
        while self.values_bytes > VALUES_BYTES_MAX && self.values.len() > 1 {
            self.values_bytes -= self.values.pop_front().map_or(0, |(_, value)| value.len());
        }
        Ok(())
    }
}

/// Returns a new instance with the state of `base`.
fn start(release: &Release, base: &Base) -> Result<Box<dyn Instance>, String> {
    let mut instance = (release.make)()?;
    if let Some((index, state)) = base {
        instance.restore(*index, &mut &state[..])?;
    }
    Ok(instance)
}
