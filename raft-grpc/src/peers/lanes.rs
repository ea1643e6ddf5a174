//! A pair of values, one for each *lane*. A lane is one of the two connections to a peer: *control*
//! for elections, heartbeats and read rounds, and *bulk* for entries.
//!
//! The lanes avoid head-of-line blocking: each has its own queue and stream, so a heartbeat never
//! waits behind entries. This file is only the container; `route.rs` chooses the lane of a message.

use kontiki_core::Lane;

/// One value for each lane.
#[derive(Debug, Default)]
pub(crate) struct PerLane<T> {
    pub(crate) control: T,
    pub(crate) bulk: T,
}

impl<T> PerLane<T> {
    pub(crate) fn of(&self, lane: Lane) -> &T {
        match lane {
            Lane::Control => &self.control,
            Lane::Bulk => &self.bulk,
        }
    }

    pub(crate) fn of_mut(&mut self, lane: Lane) -> &mut T {
        match lane {
            Lane::Control => &mut self.control,
            Lane::Bulk => &mut self.bulk,
        }
    }

    pub(crate) fn both(&self) -> [&T; 2] {
        [&self.control, &self.bulk]
    }
}
