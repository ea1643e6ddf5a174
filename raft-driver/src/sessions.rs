//! Sessions: a command that is proposed more than once is executed once (thesis §6.3).
//!
//! A caller whose proposal has an unknown outcome cannot know whether to propose it again. In a
//! session every command has a number, and [`Sessions`] keeps the responses: a command that arrives
//! again gets its first response and is not executed again. The table is part of the replicated
//! state, so it outlives every leader.
//!
//! The guarantee ends with the session. A session expires when it is unused for its lifetime, by
//! the replicated clock, and a full table evicts the least recently used one. Its commands are then
//! refused. A response is kept until the caller declares that it no longer waits for that number.
//!
//! ```text
//!   caller ──▶ [session 7, number 3, command] ──▶ log ──▶ Sessions::apply ──▶ new: execute it
//!     ▲   retries until there is an answer                      │
//!     └─────────────────────────────────────────────────────────┘ known: the first response
//! ```

mod closing;
mod commands;
mod failure;
mod frame;
#[allow(missing_docs, missing_debug_implementations)]
pub mod linger;
#[allow(missing_docs, missing_debug_implementations)]
pub mod queue;
mod responses;
mod run;
mod secret;
mod settings;
pub mod stopwatch;
mod time_of_day;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{Entry, Index, Payload, Term};
use serde::{Deserialize, Serialize};

pub(crate) use closing::Closing;
pub use frame::{Frame, Request};
pub(crate) use frame::{Head, Order};
use responses::Responses;

use crate::threshold::Threshold;
pub(crate) use run::Freshness;
pub(crate) use secret::{SecretOpening, is_secret};
use settings::Settings;
pub use time_of_day::{Clocks, Correction, has_time_of_day};
pub(crate) use time_of_day::{TOLERANCE_MS, signed};

/// The most responses that a session keeps. A caller must not have more commands in flight.
pub const RESPONSES_MAX: u64 = 1024;
/// The same limit for the frames of an `App`.
const APP_RESPONSES_MAX: u64 = 16_384;
/// The most sessions. Opening another one ends the one that was not used for the longest time.
const SESSIONS_MAX: Threshold = Threshold { usual: 65_536, shrunk: 10 };
/// The interval at which expired sessions are removed. They are refused as soon as they expire.
const SWEEP_MS: u64 = 1000;

/// The circumstances in which a command is executed. They are the same on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Context {
    /// The index of the command's entry in the log. It grows with each command, but **goes back with a
    /// restore** or a recovery. For an id that leaves the group, use the pair of `term` and `index`.
    pub index: Index,
    /// The term of the leader that appended the entry. Like a fencing token, it grows with a restore too.
    pub term: Term,
    /// The replicated clock: the time for which the group had run when its leader took the command.
    ///
    /// **It never goes back**, neither with another leader nor after a restart. Use it for
    /// timeouts: keep `time + timeout` in the state, and compare it with the `time` of later
    /// commands.
    ///
    /// **It does not run ahead of real time**, whichever nodes the commands come from. So a lease
    /// lasts at least its time, counted from the start of the call that took it. The page
    /// "Guarantees" of the manual has the exact bounds.
    ///
    /// This is not the [time of day](Self::time_of_day), and the date of a machine has no influence. Only the speed of
    /// the leader's clock counts. While all nodes are down, the clock stands still, and it loses
    /// up to about ten seconds before that.
    pub time: Duration,
    version: u32,
    /// The distance from `time` to the time of day. An `Option` would enlarge each recorded step.
    offset_ms: i64,
    has_offset: bool,
}

impl Context {
    /// Returns the [version](crate::App::VERSION) that the group had activated at this command.
    /// Always 1 for a state machine of your own, unless it runs on a host.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns this context with another active version, for tests of `apply`.
    #[must_use]
    #[inline]
    pub fn with_version(self, version: u32) -> Self {
        Self { version, ..self }
    }
}

impl Default for Context {
    fn default() -> Self {
        Self {
            index: Index::ZERO,
            term: Term::default(),
            time: Duration::ZERO,
            version: 1,
            offset_ms: 0,
            has_offset: true,
        }
    }
}

/// The session table: decides for each entry whether to execute it or to repeat a response.
///
/// A state machine embeds it and calls [`apply`](Self::apply) for each entry. The table belongs to
/// the state, and must be saved together with the effects of the commands:
///
/// - A state machine in memory creates it with `Sessions::default()`, and writes it (it is
///   serializable) into its snapshots.
/// - A state machine that is durable by itself creates it with
///   [`from_records`](Self::from_records), and stores [`take_changes`](Self::take_changes) in the
///   transaction that stores the effects.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Sessions {
    clock_ms: u64,
    sessions: BTreeMap<u64, Session>,
    /// The records that have changed since they were taken. `None` if the table does not record
    /// changes.
    #[serde(skip)]
    changed: Option<BTreeSet<Key>>,
    /// The time of the last use and the id of the sessions that a full table ends next, the first one last.
    /// An element is void if its session was used since.
    #[serde(skip)]
    eviction_order: Vec<(u64, u64)>,
}

/// Invariant: a session keeps the responses to numbers from `answered` on, and to no others.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Session {
    lifetime_ms: u64,
    used_at_ms: u64,
    answered: u64,
    responses: Responses,
}

/// The response of a state machine with sessions.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Answer {
    /// The replicated clock at this entry.
    pub clock_ms: u64,
    /// The result of the request.
    pub outcome: Outcome,
}

/// The result of a request to a state machine with sessions.
// Hosts exchange it in bincode, so new variants go to the end.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// The session with this number was opened.
    Opened(u64),
    /// The command was executed, now or before. This is its response.
    Executed(Bytes),
    /// The clock was advanced.
    Ticked,
    /// Not executed: there is no such session, or it has expired.
    Expired,
    /// Not executed now: the caller no longer waits for this number.
    Forgotten,
    /// Not executed: the session keeps [`RESPONSES_MAX`] responses.
    Crowded,
    /// Not executed: the entry is not a request of a session.
    Foreign,
    /// This version is active after an activation.
    Active(u32),
    /// Not executed now: the command that it must follow was not executed yet.
    Early,
}

/// The records of a session table do not belong together.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records of the sessions are damaged: {0}; restore them together with the state")]
pub struct DamagedSessions(&'static str);

/// The key of a record of the session table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Clock,
    Session(u64),
    Response(u64, u64),
}

impl Sessions {
    /// Loads the table from the records that were stored so far; none for a new state machine. From
    /// now on the table notes changes for [`take_changes`](Self::take_changes).
    ///
    /// # Errors
    /// The records are not those of one table.
    pub fn from_records<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, DamagedSessions> {
        let mut table = Self::default();
        let mut responses = Vec::new();
        for (key, value) in records {
            let value = value.as_ref();
            match Key::decode(key.as_ref()).ok_or(DamagedSessions("a key is unknown"))? {
                Key::Clock => [table.clock_ms] = numbers(value)?,
                Key::Session(id) => {
                    let [lifetime_ms, used_at_ms, answered] = numbers(value)?;
                    let responses = Responses::default();
                    let session = Session { lifetime_ms, used_at_ms, answered, responses };
                    table.sessions.insert(id, session);
                }
                Key::Response(id, number) => {
                    responses.push((id, number, Bytes::copy_from_slice(value)));
                }
            }
        }
        for (id, number, response) in responses {
            let session = table.sessions.get_mut(&id);
            let session = session.ok_or(DamagedSessions("a response has no session"))?;
            session.responses.insert_one(number, response);
        }
        table.changed = Some(BTreeSet::new());
        Ok(table)
    }

    /// Returns the records that have changed since the last call, as key and value. Store each
    /// value under its key; delete the key if there is no value.
    ///
    /// Empty unless the table was created with [`from_records`](Self::from_records).
    pub fn take_changes(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let changed = self.changed.as_mut().map(mem::take).unwrap_or_default();
        changed.into_iter().map(|key| (key.encode(), self.record(key))).collect()
    }

    /// Returns the time of the replicated clock; see [`Context::time`].
    pub fn time(&self) -> Duration {
        Duration::from_millis(self.clock_ms)
    }

    /// Applies the next entry. Calls `execute` if it holds a command that was not executed before,
    /// and keeps the response. Returns the answer to the caller, or `None` for an entry without a
    /// command, which has none.
    ///
    /// # Errors
    /// The error of `execute`, for a state that cannot be stored on this node. Do not use the
    /// table afterwards. A command that fails is not an error, but has a response that says so.
    pub fn apply<E>(
        &mut self,
        entry: &Entry,
        execute: impl FnOnce(&Context, &Bytes) -> Result<Bytes, E>,
    ) -> Result<Option<Answer>, E> {
        stopwatch::begin_lap();
        let Payload::Command(bytes) = &entry.payload else { return Ok(None) };
        if let Some((head, command)) = Head::decode(bytes) {
            let run = match self.admit(entry, head) {
                Freshness::Answered(answer) => return Ok(Some(answer)),
                Freshness::New(run) => run,
            };
            let response = execute(&run.context(entry), &bytes.slice_ref(command))?;
            stopwatch::end_lap(entry.index);
            let mut answer = None;
            run.end(response, Vec::new(), |only| answer = Some(only));
            return Ok(answer);
        }
        if let Some(frame) = Frame::decode(bytes) {
            return Ok(Some(self.apply_request(entry, &frame)));
        }
        if let Some(correction) = Correction::decode(bytes) {
            let outcome = self.correct(correction);
            return Ok(Some(self.answer(outcome)));
        }
        let outcome = match (SecretOpening::decode(bytes), Closing::decode(bytes)) {
            (Some(opening), _) => self.open_secret(entry.index, opening),
            (_, Some(closing)) => {
                self.close(closing);
                Outcome::Expired
            }
            (None, None) => self.activate(bytes).unwrap_or(Outcome::Foreign),
        };
        Ok(Some(self.answer(outcome)))
    }

    /// Applies a frame without a command.
    pub(crate) fn apply_request(&mut self, entry: &Entry, frame: &Frame) -> Answer {
        self.advance(frame.clock_ms);
        let Request::Open { lifetime_ms } = frame.request else {
            return self.answer(Outcome::Ticked);
        };
        self.open(entry.index.0, lifetime_ms);
        self.answer(Outcome::Opened(entry.index.0))
    }

    pub(crate) fn context(&self, entry: &Entry) -> Context {
        let Settings { version, offset_ms } = self.settings();
        Context {
            index: entry.index,
            term: entry.term,
            time: self.time(),
            version,
            offset_ms: offset_ms.unwrap_or(0),
            has_offset: offset_ms.is_some(),
        }
    }

    pub(crate) fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// Replaces each response for which `convert` returns other bytes.
    pub(crate) fn convert_responses(&mut self, mut convert: impl FnMut(&[u8]) -> Option<Bytes>) {
        self.sessions.values_mut().for_each(|session| session.responses.convert(&mut convert));
    }

    /// Returns the size of the responses that the table keeps.
    pub(crate) fn response_bytes(&self) -> u64 {
        self.sessions.values().map(|session| session.responses.size_bytes()).sum()
    }

    pub(crate) fn answer(&self, outcome: Outcome) -> Answer {
        Answer { clock_ms: self.clock_ms, outcome }
    }

    /// Advances the clock to the time in an entry. An earlier time changes nothing.
    pub(crate) fn advance(&mut self, clock_ms: u64) {
        if clock_ms <= self.clock_ms {
            return;
        }
        let is_sweep = clock_ms / SWEEP_MS > self.clock_ms / SWEEP_MS;
        self.clock_ms = clock_ms;
        self.note(Key::Clock);
        if is_sweep {
            let expired = self.sessions.iter().filter(|(_, it)| it.is_expired(clock_ms));
            let expired: Vec<u64> = expired.map(|(id, _)| *id).collect();
            expired.into_iter().for_each(|id| self.remove(id));
        }
    }

    /// Opens a session with an id that no other session ever has.
    fn open(&mut self, id: u64, lifetime_ms: u64) {
        if self.sessions.len() >= SESSIONS_MAX.get() {
            self.evict();
        }
        let (used_at_ms, responses) = (self.clock_ms, Responses::default());
        self.sessions.insert(id, Session { lifetime_ms, used_at_ms, answered: 0, responses });
        self.note(Key::Session(id));
    }

    fn remove(&mut self, id: u64) {
        let Some(session) = self.sessions.remove(&id) else { return };
        self.note(Key::Session(id));
        session.responses.numbers().for_each(|number| self.note(Key::Response(id, number)));
    }

    fn note(&mut self, key: Key) {
        if let Some(changed) = &mut self.changed {
            changed.insert(key);
        }
    }

    /// Returns the value of a record, or `None` if it was removed.
    fn record(&self, key: Key) -> Option<Vec<u8>> {
        let value = |numbers: &[u64]| numbers.iter().flat_map(|it| it.to_le_bytes()).collect();
        match key {
            Key::Clock => Some(value(&[self.clock_ms])),
            Key::Session(id) => {
                let session = self.sessions.get(&id)?;
                Some(value(&[session.lifetime_ms, session.used_at_ms, session.answered]))
            }
            Key::Response(id, number) => {
                self.sessions.get(&id)?.responses.get(number).map(|response| response.to_vec())
            }
        }
    }
}

impl Session {
    fn is_expired(&self, clock_ms: u64) -> bool {
        clock_ms.saturating_sub(self.used_at_ms) > self.lifetime_ms
    }
}

impl Key {
    /// Encodes the key. The first byte is its kind, and numbers are big-endian, so that the records
    /// of a session are neighbours in a database.
    fn encode(self) -> Vec<u8> {
        let (kind, numbers) = match self {
            Self::Clock => (0, vec![]),
            Self::Session(id) => (1, vec![id]),
            Self::Response(id, number) => (2, vec![id, number]),
        };
        std::iter::once(kind).chain(numbers.into_iter().flat_map(u64::to_be_bytes)).collect()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        let (numbers, []) = rest.as_chunks::<8>() else { return None };
        match (kind, numbers) {
            (0, []) => Some(Self::Clock),
            (1, [id]) => Some(Self::Session(u64::from_be_bytes(*id))),
            (2, [id, number]) => {
                Some(Self::Response(u64::from_be_bytes(*id), u64::from_be_bytes(*number)))
            }
            _ => None,
        }
    }
}

/// Decodes the numbers of a record.
fn numbers<const COUNT: usize>(value: &[u8]) -> Result<[u64; COUNT], DamagedSessions> {
    let damaged = DamagedSessions("a value has the wrong length");
    let (numbers, []) = value.as_chunks::<8>() else { return Err(damaged) };
    let numbers: &[[u8; 8]; COUNT] = numbers.try_into().map_err(|_| damaged)?;
    Ok(numbers.map(u64::from_le_bytes))
}

#[cfg(test)]
mod tests;
