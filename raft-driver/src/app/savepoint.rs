//! Undoes a command that has panicked. A panic may leave the state half changed, and differently on
//! each node, so the state is rebuilt:
//!
//! ```text
//!   savepoint (a copy, or the encoded state) ──▶ steps since then ──▶ state before the panic
//! ```

use std::sync::Arc;

use super::App;
use super::digest::{Rules, Survey};
use super::fidelity::Original;
use crate::codec::{CodecError, Encoding};
use crate::sessions::Context;
use crate::tables::rows::Rows;

/// The least size of steps after which a new savepoint is made.
pub(super) const BYTES_MIN: usize = 64 << 10;
/// A small state is encoded again only after steps of eight times its size, up to this limit.
const SMALL_STEPS_BYTES_MAX: usize = 8 << 20;
/// A copy is renewed after steps of this fraction of the state, which bounds the memory that it
/// keeps from being freed.
const COPY_FRACTION: usize = 64;

/// A change of the state.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// A command was executed.
    Command(Encoding),
    /// The first timer was executed.
    Timer,
    /// The first timer was dropped, because its command panics.
    DroppedTimer,
}

/// An earlier state, and the steps since.
pub(super) struct Savepoint<A> {
    state: Saved<A>,
    /// The bytes of all commands.
    commands: Vec<u8>,
    /// Each step with its context, and the end of its bytes.
    steps: Vec<(Step, Context, usize)>,
    /// The size of steps after which a new savepoint is made. It grows with the state, so that the
    /// cost of saving the state stays proportional to the bytes of commands.
    bytes_max: usize,
    /// The rows of the state's tables, which record their own changes, and the size of those records.
    rows: Option<Arc<Rows>>,
    rows_bytes: usize,
}

enum Saved<A> {
    Copy(A),
    Encoded(Vec<u8>),
}

impl<A: App> Savepoint<A> {
    /// Saves a state whose encoding has about this size, and is known to give it back.
    pub(super) fn new(state: &A, state_bytes: u64) -> Result<Self, CodecError> {
        let (state, bytes_max) = match state.cheap_copy() {
            Some(copy) => (Saved::Copy(copy), state_bytes as usize / COPY_FRACTION),
            None => {
                let bytes = A::ENCODING.encode(state)?;
                let len = bytes.len();
                (Saved::Encoded(bytes), len.max((8 * len).min(SMALL_STEPS_BYTES_MAX)))
            }
        };
        let bytes_max = bytes_max.max(BYTES_MIN);
        Ok(Self {
            state,
            commands: Vec::new(),
            steps: Vec::new(),
            bytes_max,
            rows: None,
            rows_bytes: 0,
        })
    }

    /// Includes the present rows of the state.
    pub(super) fn with_rows(self, rows: Option<Arc<Rows>>) -> Self {
        rows.iter().for_each(|rows| rows.set_savepoint());
        Self { rows, ..self }
    }

    /// Records a step.
    #[inline]
    pub(super) fn add(&mut self, step: Step, context: &Context, command: &[u8]) {
        self.rows_bytes = self.rows.as_deref().map_or(0, Rows::end_command);
        self.commands.extend_from_slice(command);
        self.steps.push((step, *context, self.commands.len()));
    }

    /// Returns whether steps of this size stay within the limit.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.len_bytes() + bytes <= self.bytes_max
    }

    /// Saves the current state if the steps have reached their limit.
    #[inline]
    pub(super) fn renew(&mut self, state: &A, state_bytes: u64) {
        if !self.has_room(0) {
            self.save(state, state_bytes);
        }
    }

    #[cold]
    fn save(&mut self, state: &A, state_bytes: u64) {
        match Self::new(state, state_bytes).and_then(|new| new.checked(state)) {
            Ok(savepoint) => {
                // Use the memory of the steps again.
                let Self { mut commands, mut steps, rows, .. } = std::mem::replace(self, savepoint);
                commands.clear();
                commands.shrink_to(self.bytes_max);
                steps.clear();
                rows.iter().for_each(|rows| rows.set_savepoint());
                self.commands = commands;
                self.steps = steps;
                self.rows = rows;
            }
            Err(error) => {
                tracing::warn!(%error, "the state cannot be saved, so no snapshot can be taken");
                self.bytes_max *= 2;
            }
        }
    }

    /// Fails unless the saved state would come back as `value`.
    fn checked(self, value: &A) -> Result<Self, CodecError> {
        if let Saved::Encoded(bytes) = &self.state {
            let survey = &Survey::without_paths(Rules::Fields);
            let summary = survey.summarize(value)?;
            let original = Original { value, survey, summary, encoding: A::ENCODING };
            original.check::<A>(&A::ENCODING.decode(bytes)?)?;
        }
        Ok(self)
    }

    /// Returns the state after the last step.
    pub(super) fn rebuild(&self) -> Result<A, CodecError> {
        let mut state: A = match &self.state {
            Saved::Copy(copy) => copy.cheap_copy().ok_or_else(|| {
                CodecError("`cheap_copy` returns `None` for a copy; return `Some` always".into())
            })?,
            Saved::Encoded(bytes) => A::ENCODING.decode(bytes)?,
        };
        self.rows.iter().for_each(|rows| rows.undo());
        attach(&mut state, self.rows.as_ref());
        let mut start = 0;
        for (step, context, end) in &self.steps {
            let command = match step {
                Step::Command(encoding) => Some(encoding.decode(&self.commands[start..*end])?),
                Step::Timer => pop_timer(&mut state, context),
                Step::DroppedTimer => pop_timer(&mut state, context).and(None),
            };
            if let Some(command) = command {
                state.apply(context, command);
                attach(&mut state, self.rows.as_ref());
                self.rows.as_deref().map(Rows::end_command);
            }
            start = *end;
        }
        Ok(state)
    }

    pub(super) fn len_bytes(&self) -> usize {
        self.rows_bytes
            + self.commands.len()
            + self.steps.len() * size_of::<(Step, Context, usize)>()
    }
}

/// Removes the first timer if it is due.
pub(super) fn pop_timer<A: App>(state: &mut A, context: &Context) -> Option<A::Command> {
    state.timers()?.pop_due(context.time)
}

/// Connects a state with the rows of its replica. Panics if its tables have other contents.
pub(super) fn attach<A: App>(state: &mut A, rows: Option<&Arc<Rows>>) {
    let is_attached = rows.is_none_or(|rows| state.disk_tables().is_some_and(|it| it.attach(rows)));
    assert!(is_attached, "the `Tables` of the state were replaced; remove their rows instead");
}
