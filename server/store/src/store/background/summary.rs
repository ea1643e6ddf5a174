//! The figures of the store that are readable without its lock.
//!
//! One entry can hold the lock for as long as it takes to delete all keys. Headers, metrics and the
//! engine need these figures meanwhile, on a thread that must not wait.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, RwLockWriteGuard};

use kontiki::Index;
use parking_lot::{Mutex, MutexGuard};

use crate::proto::kontiki::SetMember;
use crate::store::model::alarm::Alarms;
use crate::store::state::State;
use crate::store::state::base::Base;

/// The figures of one state.
pub(in crate::store) struct Summary {
    pub applied: Index,
    pub revision: i64,
    pub compacted: i64,
    pub members: Arc<BTreeMap<u64, SetMember>>,
    pub alarms: Alarms,
    pub base: Arc<Base>,
    /// The estimated size of the changes that are only in memory.
    pub unflushed_bytes: u64,
    pub keys: u64,
}

impl Summary {
    fn of(state: &State) -> Self {
        let deltas = || state.frozen.iter().map(|frozen| &frozen.delta).chain([&state.active]);
        Self {
            applied: state.mark.applied,
            revision: state.mark.revision,
            compacted: state.mark.compacted,
            members: Arc::clone(&state.mark.members),
            alarms: state.mark.alarms.clone(),
            base: Arc::clone(&state.base),
            unflushed_bytes: deltas().map(|delta| delta.bytes() as u64).sum(),
            keys: state.base.local.keys.saturating_add_signed(deltas().map(|it| it.keys()).sum()),
        }
    }
}

/// The summary of the newest state that readers can see.
pub(in crate::store) struct Published(Mutex<Summary>);

impl Published {
    pub fn of(state: &State) -> Self {
        Self(Mutex::new(Summary::of(state)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Summary> {
        self.0.lock()
    }
}

/// The write lock of the state. It publishes the summary before it is released.
pub(in crate::store) struct Writing<'a> {
    pub state: RwLockWriteGuard<'a, State>,
    pub published: &'a Published,
}

impl Writing<'_> {
    /// Publishes the summary now.
    pub fn publish(&self) {
        let summary = Summary::of(&self.state);
        // Dropping the old tables may delete files, so do that without the lock.
        let _old = std::mem::replace(&mut *self.published.lock(), summary);
    }
}

impl Deref for Writing<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Writing<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.publish();
    }
}
