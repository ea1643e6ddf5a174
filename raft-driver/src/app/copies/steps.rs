//! An in-memory redo log: the changes of a state (*steps*), which a copy of that state can replay.
//!
//! Serde keeps data, not behaviour: a decoded arena hands out other slots, and a skipped index is
//! empty. So each step has the data sum of its original response, and a copy that responds differently
//! is never used.

use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use crate::app::any::{AnyApp, StateChange, attach};
use crate::sessions::Context;
use crate::tables::rows::Rows;
use kontiki_values::codec::shapes::Shapes;

/// Consecutive steps.
#[derive(Default)]
pub(crate) struct Steps {
    /// The bytes of all commands.
    commands: Vec<u8>,
    /// Each step with its context, and the number of its bytes.
    steps: Vec<(StateChange, Context, usize)>,
    /// The list of the group at the last step. It includes the earlier lists.
    listed: Shapes,
}

/// A step with the list of its shapes, its context and its command.
pub(crate) type Recorded<'a> = ((StateChange, &'a Shapes), &'a Context, &'a [u8]);

impl Steps {
    #[inline]
    pub(crate) fn add(
        &mut self,
        step: StateChange,
        context: &Context,
        command: &[u8],
        listed: &Shapes,
    ) {
        if !self.listed.is_copy_of(listed) {
            self.listed = listed.clone();
        }
        self.commands.extend_from_slice(command);
        self.steps.push((step, *context, command.len()));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Recorded<'_>> {
        let mut rest = &self.commands[..];
        self.steps.iter().map(move |(step, context, len)| {
            let command = rest.split_off(..*len).expect("each step has its bytes");
            ((*step, &self.listed), context, command)
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.steps.len()
    }

    #[inline]
    pub(crate) fn size_bytes(&self) -> usize {
        self.commands.len() + self.steps.len() * size_of::<(StateChange, Context, usize)>()
    }

    /// Removes the first steps. Keeps capacity for commands of `capacity_bytes`.
    pub(crate) fn remove_first(&mut self, count: usize, capacity_bytes: usize) {
        let bytes: usize = self.steps.drain(..count).map(|(.., len)| len).sum();
        self.commands.drain(..bytes);
        self.commands.shrink_to(capacity_bytes);
    }
}

/// Replays steps on a copy of the state. Fails with a description of the first difference from the
/// original.
pub(crate) fn repeat<'a>(
    steps: impl Iterator<Item = Recorded<'a>>,
    copy: &mut dyn AnyApp,
    rows: Option<&Arc<Rows>>,
) -> Result<(), String> {
    for (step, context, command) in steps {
        let repeated =
            panic::catch_unwind(AssertUnwindSafe(|| copy.repeat(step, context, command)));
        if !matches!(repeated, Ok(Ok(true))) {
            return Err(format!("its response to entry {}", context.index));
        }
        if let Some(rows) = rows {
            attach(copy, rows);
            rows.end_command();
        }
    }
    Ok(())
}
