//! Decides which control entries a node proposes: for the bootstrap, for the activation of a
//! version, and for timers. The engine and the simulators share these rules.
//!
//! To *activate* a version is to allow the commands that need it. That is proposed only when every
//! member has reported that it runs this version or a later one.

use std::{io, iter};

use kontiki_core::NodeId;

use crate::app::entry::Control;
use crate::app::group::{Founding, Phase};
use crate::app::replica::Overview;
use crate::sessions::Clocks;
use crate::threshold::Threshold;

/// The largest chunk of an initial state in one entry, and the overhead of that entry.
const PART_BYTES_MAX: Threshold = Threshold { usual: 1 << 20, shrunk: 200 };
const PART_OVERHEAD_BYTES: usize = 48;

/// The next step of the activation of a version.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "rolling upgrade")]
pub enum Activation {
    /// The version is active already.
    Done,
    /// A later version is active.
    Superseded,
    /// These members run an earlier version, or have not reported theirs.
    Behind(Vec<(NodeId, Option<u32>)>),
    /// The version may be proposed.
    Due,
}

impl Activation {
    /// Decides from the active version, and from the version that each member runs.
    pub fn of(
        version: u32,
        active: u32,
        members: impl Iterator<Item = (NodeId, Option<u32>)>,
    ) -> Self {
        if is_active(version, active) {
            return if version < active { Self::Superseded } else { Self::Done };
        }
        let behind: Vec<_> = members.filter(|(_, reported)| *reported < Some(version)).collect();
        if behind.is_empty() { Self::Due } else { Self::Behind(behind) }
    }
}

/// Returns whether a command that needs a version may be proposed. The first version always may.
pub fn is_active(needed: u32, active: u32) -> bool {
    needed <= active.max(1)
}

impl Founding {
    /// Returns the entries to propose, one after the other. Each reads a part of the state.
    pub fn entries(
        mut self,
        entry_bytes_max: usize,
    ) -> impl Iterator<Item = io::Result<Control>> + Send {
        let part_bytes =
            entry_bytes_max.saturating_sub(PART_OVERHEAD_BYTES).clamp(1, PART_BYTES_MAX.get());
        let mut has_more = true;
        iter::from_fn(move || {
            let next = has_more.then(|| self.next_entry(part_bytes))?;
            has_more = matches!(next, Ok((_, false)));
            Some(next.map(|(entry, _)| entry))
        })
    }
}

impl Overview {
    /// Returns both clocks at this replicated time, or at the last applied entry if that is later.
    pub fn clocks_at(&self, clock_ms: u64) -> Clocks {
        self.clocks.advanced_to(clock_ms)
    }

    /// Returns whether the leader must watch the clock for timers.
    pub fn has_timers(&self) -> bool {
        self.phase == Phase::Founded && self.timers.is_waiting()
    }
}
