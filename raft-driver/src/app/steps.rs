//! The changes of a state, in a form in which another copy of it can repeat them.

use super::any::Step;
use crate::sessions::Context;

/// Consecutive steps.
#[derive(Default)]
pub(super) struct Steps {
    /// The bytes of all commands.
    commands: Vec<u8>,
    /// Each step with its context, and the number of its bytes.
    steps: Vec<(Step, Context, usize)>,
}

impl Steps {
    #[inline]
    pub(super) fn add(&mut self, step: Step, context: &Context, command: &[u8]) {
        self.commands.extend_from_slice(command);
        self.steps.push((step, *context, command.len()));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Step, &Context, &[u8])> {
        let mut rest = &self.commands[..];
        self.steps.iter().map(move |(step, context, len)| {
            (*step, context, rest.split_off(..*len).expect("each step has its bytes"))
        })
    }

    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    #[inline]
    pub(super) fn size_bytes(&self) -> usize {
        self.commands.len() + self.steps.len() * size_of::<(Step, Context, usize)>()
    }

    /// Removes the first steps. Keeps room for commands of `room_bytes`.
    pub(super) fn remove_first(&mut self, count: usize, room_bytes: usize) {
        let bytes: usize = self.steps.drain(..count).map(|(.., len)| len).sum();
        self.commands.drain(..bytes);
        self.commands.shrink_to(room_bytes);
    }
}
