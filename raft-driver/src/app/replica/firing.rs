//! Fires timers: the entries that a leader proposes for those that are due, and their effect.
//!
//! An entry names its timer, and has a copy of the command for a listing of the log. It takes effect only if that
//! timer is still the first due one. So the listing is true, and the timers keep their order.

use bytes::Bytes;
use kontiki_core::Entry;
use kontiki_values::codec::CodecError;

use super::Replica;
use super::control::{EFFECTIVE, IGNORED};
use crate::app::any::{AnyApp, StateChange};
use crate::app::entry::{Control, Firing};
use crate::panics::without_panic;
use crate::sessions::{Clocks, Outcome};
use crate::timers::TimerId;

/// The size of an entry without its command, at most.
const FIRING_BYTES: usize = 48;
/// The longest command that an entry repeats.
const COMMAND_BYTES_MAX: usize = 4096;

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Returns the entries for the first timers that are due, in the order in which they must be proposed.
    pub fn due_timers(
        &mut self,
        now: Clocks,
        count_max: usize,
        entry_bytes_max: usize,
    ) -> Vec<Bytes> {
        let bytes_max = entry_bytes_max.saturating_sub(FIRING_BYTES).min(COMMAND_BYTES_MAX);
        let mut entries = Vec::new();
        self.app.state.visit_due_timers(now, count_max, &mut |timer, encode| {
            let command = without_panic(encode).ok().filter(|bytes| bytes.len() <= bytes_max);
            let firing = Firing { clock_ms: now.time_ms, timer, command: command.map(Bytes::from) };
            entries.push(Control::Timer(firing).encode());
        });
        entries
    }

    /// Applies the entry of a timer. Up to format 6, it names none.
    pub(super) fn fire(
        &mut self,
        entry: &Entry,
        clock_ms: u64,
        named: Option<TimerId>,
    ) -> Result<Outcome, CodecError> {
        self.sessions.advance(clock_ms);
        let mut first = None;
        self.app
            .state
            .visit_due_timers(self.sessions.clocks(), 1, &mut |timer, _| first = Some(timer));
        if first.is_none() || named.is_some() && named != first {
            return Ok(IGNORED);
        }
        let after_panic = named.map_or(StateChange::DroppedTimer, |_| StateChange::FailedTimer);
        let panicked = self.app.timer(&self.group, &self.sessions.context(entry), after_panic)?;
        Ok(panicked.map_or(EFFECTIVE, Outcome::Executed))
    }

    /// Notes a change of the next timer.
    pub(super) fn note_timers(&mut self) {
        let timers = self.app.state.timer_summary();
        self.is_news |= timers != self.timers;
        self.timers = timers;
    }
}
