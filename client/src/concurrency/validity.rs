//! The time for which this process relies on a lease or on a record that it has renewed.

use parking_lot::{Mutex, MutexGuard};

use crate::concurrency::clock::BootInstant;

/// The last renewal and the deadline that follows from it.
#[derive(Debug)]
pub(crate) struct Validity(Mutex<Times>);

#[derive(Debug)]
struct Times {
    renewed_at: BootInstant,
    /// `None` once it has passed. A late renewal does not revive it.
    deadline: Option<BootInstant>,
}

impl Validity {
    /// Starts with a grant that was sent at `sent_at`.
    pub(crate) fn new(sent_at: BootInstant, deadline: BootInstant) -> Self {
        Self(Mutex::new(Times { renewed_at: sent_at, deadline: Some(deadline) }))
    }

    /// Returns the deadline, or `None` if it has passed.
    pub(crate) fn deadline(&self) -> Option<BootInstant> {
        self.times().deadline
    }

    /// Returns when the last granted renewal was sent.
    pub(crate) fn renewed_at(&self) -> BootInstant {
        self.times().renewed_at
    }

    /// Records a granted renewal, unless the deadline has passed.
    pub(crate) fn extend(&self, sent_at: BootInstant, deadline: BootInstant) {
        let mut times = self.times();
        if let Some(old) = times.deadline {
            *times = Times { renewed_at: sent_at, deadline: Some(old.max(deadline)) };
        }
    }

    /// Ends the validity before its deadline.
    pub(crate) fn end(&self) {
        self.times().deadline = None;
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        let mut times = self.0.lock();
        times.deadline.take_if(|deadline| *deadline <= BootInstant::now());
        times
    }
}
