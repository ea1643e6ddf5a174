//! Timestamps proposals with the [leader's clock](crate::clock), and holds them while a new leader
//! has no time yet.
//!
//! A new leader has no time until it has read the clock of the previous term, or has given up on
//! that. Forwarded proposals wait meanwhile in a bounded queue, and further ones are dropped. A
//! forwarded admin request waits behind them, so that it does not overtake them.

use std::time::Duration;

use kontiki_core::{Entries, Envelope, Event, Instant, Message, Term};

use super::{Driver, Work};
use crate::clock::{ReplicatedClock, is_tick, stamp};
use crate::threshold::Threshold;

/// The most forwarded requests that are held, and their size. Further ones are lost, as on a network.
const HELD_MAX: Threshold = Threshold { usual: 4096, shrunk: 2 };
const HELD_BYTES_MAX: Threshold = Threshold { usual: 8 << 20, shrunk: 256 };
/// The shortest interval at which the clock is polled. The interval grows with the time that has
/// passed.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// The state of a new leader that has no time yet. Its own callers wait as pending requests.
#[derive(Debug)]
pub(super) struct ClockWait {
    since: Instant,
    poll_at: Instant,
    held: Vec<Envelope>,
    held_bytes: usize,
}

impl<W> Driver<W> {
    /// Lets the leader write the time of this clock into the entries of sessions. Give the
    /// [applier](crate::Applier::with_clock) the same clock.
    #[must_use]
    pub fn with_clock(mut self, clock: ReplicatedClock) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Tells the clock of a new role. `previous` is the last term in the log before the role
    /// changed.
    pub(super) fn tell_clock_of_role(&mut self, now: Instant, previous: Term) {
        let Some(clock) = &self.clock else { return };
        clock.on_role_changed(now, &self.raft, previous);
        self.begin_clock_wait(now);
    }

    /// Begins to hold proposals if the clock is waiting. The clock may be started after the
    /// election, so each proposal needs this check.
    pub(super) fn begin_clock_wait(&mut self, now: Instant) {
        if self.clock_wait.is_none() && self.is_clock_waiting(now) {
            let wait = ClockWait { since: now, poll_at: now, held: Vec::new(), held_bytes: 0 };
            self.clock_wait = Some(Box::new(wait));
        }
    }

    fn is_clock_waiting(&self, now: Instant) -> bool {
        self.clock.as_ref().is_some_and(|clock| clock.is_waiting(now))
    }

    /// Returns whether a retry needs the entries without this leader's time. The next leader would
    /// treat the time in a tick as a request to advance its clock.
    pub(super) fn retries_unstamped(&self, entries: &Entries) -> bool {
        self.clock.is_some() && entries.iter().any(is_tick)
    }

    /// Writes the leader's time into the entries. Does nothing unless this replica leads.
    pub(super) fn stamp(&self, now: Instant, entries: &mut Entries) {
        if let Some(now_ms) = self.clock.as_ref().and_then(|clock| clock.leader_ms(now)) {
            stamp(entries, now_ms);
        }
    }

    /// Appends a correction of the time of day, if this replica leads and one is due. No caller waits for it.
    pub(super) fn correct_time_of_day(&mut self, now: Instant, work: &mut Work<W>) {
        let Some(correction) = self.clock.as_ref().and_then(|clock| clock.due_correction(now))
        else {
            return;
        };
        let last = self.raft.last();
        let requests = self.waiters.skip_one();
        let entries = Entries::proposal([correction.encode()]);
        self.handle_event(now, Event::Propose { requests, entries }, work);
        if let Some(clock) = self.clock.as_ref().filter(|_| self.raft.last() != last) {
            clock.on_correction_appended(correction);
        }
    }

    /// Passes a message to the core, unless it must wait for the clock.
    pub(super) fn receive(&mut self, now: Instant, mut envelope: Envelope, work: &mut Work<W>) {
        let request_bytes = match &mut envelope.message {
            Message::Propose { entries, .. } => {
                self.begin_clock_wait(now);
                self.correct_time_of_day(now, work);
                self.stamp(now, entries);
                Some(entries.size_bytes())
            }
            // If this request overtook a held proposal, the core would treat that proposal as a
            // duplicate.
            Message::Admin { .. } if self.holds_requests() => Some(0),
            _ => None,
        };
        let Some((wait, bytes)) = self.clock_wait.as_mut().zip(request_bytes) else {
            return self.handle_event(now, Event::Receive(envelope), work);
        };
        if wait.held.len() < HELD_MAX.get() && wait.held_bytes < HELD_BYTES_MAX.get() {
            wait.held_bytes += bytes;
            wait.held.push(envelope);
        }
    }

    pub(super) fn holds_requests(&self) -> bool {
        self.clock_wait.as_ref().is_some_and(|wait| !wait.held.is_empty())
    }

    /// Releases the proposals once the clock runs, or this replica no longer leads.
    pub(super) fn follow_up_clock(&mut self, now: Instant, work: &mut Work<W>) {
        let Some(mut wait) = self.clock_wait.take() else { return };
        if self.is_clock_waiting(now) {
            wait.poll_at = now + PAUSE_MIN.max(now.since(wait.since) / 8);
            self.clock_wait = Some(wait);
            return;
        }
        self.pending.resume();
        for envelope in wait.held {
            self.receive(now, envelope, work);
        }
    }

    pub(super) fn clock_deadline(&self) -> Option<Instant> {
        let wait = self.clock_wait.as_ref()?;
        (self.holds_requests() || self.has_pending()).then_some(wait.poll_at)
    }
}
