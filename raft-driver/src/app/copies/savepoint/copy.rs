//! A copy-on-write clone as the *savepoint*: the earlier state from which the state is rebuilt
//! after a command has panicked.
//!
//! The clone is useless if it shares mutable data with the state, as the clone of an
//! `Arc<Mutex<_>>` does. So its hash must stay the same.

use kontiki_values::codec::Reason;
use kontiki_values::survey::{Findings, Survey};
use std::sync::OnceLock;

use crate::app::any::AnyApp;
use kontiki_values::codec::CodecError;

/// The largest copy that is hashed at once. A larger one is hashed at its first use, so only the
/// changes from then on are noticed. Those include the replay of its steps.
const SMALL_BYTES: u64 = 16 << 10;

pub(super) struct CheapCopy {
    state: Box<dyn AnyApp>,
    /// `None` inside if the state cannot be serialized.
    hash: OnceLock<Option<u64>>,
}

impl CheapCopy {
    pub(super) fn new(state: Box<dyn AnyApp>, state_bytes: u64) -> Self {
        let hash = if state_bytes <= SMALL_BYTES { hash(&*state).into() } else { OnceLock::new() };
        Self { state, hash }
    }

    /// Returns a further copy after `change`. Fails if this copy has changed too.
    pub(super) fn changed(
        &self,
        change: impl FnOnce(Box<dyn AnyApp>) -> Result<Box<dyn AnyApp>, CodecError>,
    ) -> Result<Box<dyn AnyApp>, CodecError> {
        let before = *self.hash.get_or_init(|| hash(&*self.state));
        let missing = || {
            CodecError::new("`cheap_copy` returns `None` for a copy; return `Some` always".into())
        };
        let changed = change(self.state.copy_cheaply().ok_or_else(missing)?);
        if hash(&*self.state) != before {
            return Err(CodecError::new(
                "the result of `cheap_copy` changes with the state; let them share no `Mutex` and no atomic"
                    .into(),
            ));
        }
        changed
    }
}

fn hash(state: &dyn AnyApp) -> Option<u64> {
    Some(Survey::of(state.value(), 0, &Findings::default()).ok()?.data_hash())
}
