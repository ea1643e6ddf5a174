//! The observer pattern for the Raft core: hooks that see every step, for invariant checks in
//! simulations and for traces.
//!
//! An observer gets each event before the core handles it, and the effects before any of them is
//! performed. It can change neither. The driver waits for the calls, so they must be fast.

use std::fmt;

use kontiki_core::{Effect, Event, Instant, Raft};

/// Observes every step of the core. The driver waits for these calls, so they must be fast.
pub trait Observer: Send {
    /// Called before the core handles `event`.
    fn on_event(&mut self, now: Instant, raft: &Raft, event: &Event);

    /// Called with the effects of the event, before any of them is performed.
    fn on_effects(&mut self, now: Instant, raft: &Raft, effects: &[Effect]);
}

/// The observer of a driver, if there is one.
#[derive(Default)]
pub(super) struct Observed(pub(super) Option<Box<dyn Observer>>);

impl Observed {
    pub(super) fn on_event(&mut self, now: Instant, raft: &Raft, event: &Event) {
        if let Some(observer) = &mut self.0 {
            observer.on_event(now, raft, event);
        }
    }
}

impl fmt::Debug for Observed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "observed" } else { "unobserved" })
    }
}
