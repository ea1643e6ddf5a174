//! Undoes a command that has panicked. A panic may leave the state half changed, and differently on
//! each node, so the state is rebuilt:
//!
//! ```text
//!   savepoint (a copy, or the encoded state) ──▶ steps since then ──▶ state before the panic
//! ```

use std::sync::Arc;

use super::any::{AnyApp, AppType, Step, attach};
use crate::codec::CodecError;
use crate::sessions::Context;
use crate::tables::rows::Rows;

/// The least size of steps after which a new savepoint is made.
pub(super) const BYTES_MIN: usize = 64 << 10;
/// A small state is encoded again only after steps of eight times its size, up to this limit.
const SMALL_STEPS_BYTES_MAX: usize = 8 << 20;
/// A copy is renewed after steps of this fraction of the state, which bounds the memory that it
/// keeps from being freed.
const COPY_FRACTION: usize = 64;

/// An earlier state, and the steps since.
pub(super) struct Savepoint {
    state: Saved,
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

enum Saved {
    Copy(Box<dyn AnyApp>),
    Encoded(&'static AppType, Vec<u8>),
}

impl Savepoint {
    /// Saves a state whose encoding has about this size, and is known to give it back.
    pub(super) fn new(state: &dyn AnyApp, state_bytes: u64) -> Result<Self, CodecError> {
        let (state, bytes_max) = match state.copy_cheaply() {
            Some(copy) => (Saved::Copy(copy), state_bytes as usize / COPY_FRACTION),
            None => {
                let bytes = state.encode()?;
                let len = bytes.len();
                (
                    Saved::Encoded(state.app_type(), bytes),
                    len.max((8 * len).min(SMALL_STEPS_BYTES_MAX)),
                )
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
    pub(super) fn renew(&mut self, state: &dyn AnyApp, state_bytes: u64) {
        if !self.has_room(0) {
            self.save(state, state_bytes);
        }
    }

    #[cold]
    fn save(&mut self, state: &dyn AnyApp, state_bytes: u64) {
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
    fn checked(self, value: &dyn AnyApp) -> Result<Self, CodecError> {
        if let Saved::Encoded(_, bytes) = &self.state {
            value.check_encoded(bytes)?;
        }
        Ok(self)
    }

    /// Returns the state after the last step.
    pub(super) fn rebuild(&self) -> Result<Box<dyn AnyApp>, CodecError> {
        let mut state = match &self.state {
            Saved::Copy(copy) => copy.copy_cheaply().ok_or_else(|| {
                CodecError("`cheap_copy` returns `None` for a copy; return `Some` always".into())
            })?,
            Saved::Encoded(app, bytes) => (app.decode)(app.encoding, bytes)?,
        };
        if let Some(rows) = &self.rows {
            rows.undo();
            attach(&mut *state, rows);
        }
        let mut start = 0;
        for (step, context, end) in &self.steps {
            let is_executed = state.repeat(*step, context, &self.commands[start..*end])?;
            if is_executed && let Some(rows) = &self.rows {
                attach(&mut *state, rows);
                rows.end_command();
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
