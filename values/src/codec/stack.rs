//! A stack depth guard: ends a pass over a deeply nested value before it overflows the stack, which
//! no node could catch.
//!
//! The limit is one of bytes and not of levels. A level takes several times as much in a debug build, so any number
//! of levels would either refuse values that work, or protect only optimised builds.

use super::CodecError;
use crate::codec::Reason;

/// Three quarters of the stack that the threads of Rust and of tokio have by default.
const BYTES_MAX: usize = 1536 << 10;

/// The position of the stack at the start of a pass.
#[derive(Clone, Copy)]
pub(crate) struct Stack(usize);

impl Default for Stack {
    #[inline(always)]
    fn default() -> Self {
        let marker = 0_u8;
        Self((&raw const marker).addr())
    }
}

impl Stack {
    /// Returns whether the pass must not go deeper.
    #[inline(always)]
    pub(crate) fn is_spent(self) -> bool {
        self.0.abs_diff(Self::default().0) > BYTES_MAX
    }
}

/// Returns the error for the part with this path. Only the beginning of the path is shown.
#[cold]
pub(crate) fn too_deep(path: &str) -> CodecError {
    let place = if path.is_empty() { String::new() } else { format!(" in `{path:.60}…`") };
    CodecError::new(format!(
        "the value is nested too deeply{place}; remove that part, and limit the depth in `apply`"
    ))
}
