//! Fair queueing by time: charges each source of a session the time that its own commands take in `apply`.
//!
//! The admitted commands of all sources together may take the *limit*. Beyond it, a source still gets its
//! equal part of the limit. So quick commands pass beside slow ones, however long they wait behind those.
//!
//! The single calls may mix both kinds. Their average then overrates further calls, if only a few callers make the
//! slow ones. So a source that has had one slow command among many may have a few times as many commands. Its
//! commands in flight count among those, because the slow one may just have been the first to end.

use std::collections::BTreeMap;
use std::time::Duration;

use super::CALLS;

/// The number of its slowest commands whose time a source of mixed commands may have in flight.
const SLOWEST_COMMANDS: f64 = 3.0;

/// The average time of recent commands.
#[derive(Clone, Copy, Default)]
pub struct CommandTime {
    seconds: f64,
    commands: f64,
}

#[derive(Default)]
pub(super) struct Budget {
    calls: Account,
    /// The lists and streams that have a caller or admitted commands.
    sequences: BTreeMap<u64, Account>,
    /// The expected time of all admitted commands, and the number of sources that have any.
    work: Duration,
    busy_sources: u32,
    /// The time of a command in the source that was measured last. A new source begins with it.
    last_each: Duration,
}

#[derive(Clone, Copy, Default)]
struct Account {
    /// The number of its admitted commands, and the expected time of each.
    commands: u32,
    each: Duration,
    measured: CommandTime,
    /// The time of the slowest command in that average. It fades like its weight there.
    slowest: Duration,
    /// The number of commands that it may have because few of them are slow.
    mixed_max: f64,
    is_released: bool,
}

impl CommandTime {
    /// Notes the time of some commands among so many pending ones. The average spans about one such backlog.
    /// Returns the part of their weight that the earlier commands keep.
    pub fn record(&mut self, time: Duration, commands: usize, pending: usize) -> f64 {
        let kept = 1.0 - commands as f64 / pending.max(commands).max(1) as f64;
        self.seconds = kept * self.seconds + time.as_secs_f64();
        self.commands = kept * self.commands + commands as f64;
        kept
    }

    /// Returns the expected time of so many commands.
    pub fn of(&self, commands: u64) -> Duration {
        Duration::from_secs_f64(commands as f64 * self.seconds / self.commands.max(1.0))
    }
}

impl Budget {
    /// Returns the number of further commands that a source may have. The last one may exceed the limit.
    pub(super) fn room(&self, source: u64, limit: Duration) -> usize {
        let own = self.account(source);
        if own.each.is_zero() {
            return usize::MAX;
        }
        let sources = self.busy_sources + u32::from(own.commands == 0);
        let free = limit.saturating_sub(self.work).div_duration_f64(own.each).ceil();
        let of_own_part = (limit / sources).saturating_sub(own.work()).div_duration_f64(own.each);
        free.max(of_own_part).max(own.mixed_max - f64::from(own.commands)) as usize
    }

    /// Returns the expected time of all admitted commands.
    pub(super) fn work(&self) -> Duration {
        self.work
    }

    /// Returns the expected time of one command of a source.
    pub(super) fn each(&self, source: u64) -> Duration {
        self.account(source).each
    }

    pub(super) fn on_admitted(&mut self, source: u64, len: usize) {
        self.change(source, |account| account.commands += len as u32);
    }

    /// Notes the time that so many admitted commands have taken, and that of the slowest.
    pub(super) fn on_applied(
        &mut self,
        source: u64,
        len: usize,
        time: Duration,
        slowest: Duration,
    ) {
        self.change(source, |account| {
            let kept = account.measured.record(time, len, account.commands as usize);
            account.slowest = account.slowest.mul_f64(kept).max(slowest);
            account.each = account.measured.of(1);
            let all = account.measured.commands.max(account.commands.into());
            let slow = account.measured.seconds / account.slowest.as_secs_f64();
            // This is about zero if the commands are alike.
            account.mixed_max = SLOWEST_COMMANDS * (all / slow.max(1.0) - 1.0);
        });
        self.last_each = self.each(source);
    }

    pub(super) fn on_ended(&mut self, source: u64, len: usize) {
        self.change(source, |account| account.commands -= len as u32);
    }

    /// Notes that a list or a stream gets no further commands. Its admitted ones stay charged until they end.
    pub(super) fn on_released(&mut self, source: u64) {
        self.change(source, |account| account.is_released = true);
    }

    fn account(&self, source: u64) -> Account {
        let known = if source == CALLS { Some(&self.calls) } else { self.sequences.get(&source) };
        let mut account = known.copied().unwrap_or_default();
        if account.commands == 0 && account.measured.commands == 0.0 {
            account.each = self.last_each;
        }
        account
    }

    /// Changes an account, and keeps the sums right.
    fn change(&mut self, source: u64, change: impl FnOnce(&mut Account)) {
        let before = self.account(source);
        let mut after = before;
        change(&mut after);
        self.work = self.work - before.work() + after.work();
        self.busy_sources -= u32::from(before.commands > 0);
        self.busy_sources += u32::from(after.commands > 0);
        if source == CALLS {
            self.calls = after;
        } else if after.is_released && after.commands == 0 {
            self.sequences.remove(&source);
            if self.sequences.is_empty() {
                self.sequences = BTreeMap::new(); // An emptied map would keep its memory.
            }
        } else {
            self.sequences.insert(source, after);
        }
    }
}

impl Account {
    fn work(&self) -> Duration {
        self.each * self.commands
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);
    const LIMIT: Duration = Duration::from_millis(50);

    /// Lets a source learn the time of its commands.
    fn measure(budget: &mut Budget, source: u64, each: Duration) {
        budget.on_admitted(source, 1);
        budget.on_applied(source, 1, each, each);
        budget.on_ended(source, 1);
    }

    #[test]
    fn a_source_keeps_its_part_while_a_slow_one_exceeds_the_limit() {
        let mut budget = Budget::default();
        measure(&mut budget, CALLS, MILLI);
        measure(&mut budget, 1, 500 * MILLI);
        assert_eq!([CALLS, 1].map(|source| budget.room(source, LIMIT)), [50, 1]);
        budget.on_admitted(1, 1);
        assert_eq!([CALLS, 1, 2].map(|source| budget.room(source, LIMIT)), [25, 0, 0]);
    }

    #[test]
    fn one_slow_command_does_not_mark_all_in_flight_as_slow_but_several_do() {
        let mut budget = Budget::default();
        budget.on_admitted(CALLS, 30);
        let mut end_slow_command = || {
            budget.on_applied(CALLS, 1, 1000 * MILLI, 1000 * MILLI);
            budget.on_ended(CALLS, 1);
            budget.room(CALLS, LIMIT)
        };
        assert_eq!([(); 4].map(|()| end_slow_command()), [58, 13, 0, 0]);
    }

    #[test]
    fn a_released_list_stays_charged_until_its_commands_end_and_is_then_forgotten() {
        let mut budget = Budget::default();
        measure(&mut budget, 1, 40 * MILLI);
        budget.on_admitted(1, 2);
        budget.on_released(1);
        assert_eq!(budget.room(2, LIMIT), 0);
        budget.on_ended(1, 2);
        assert_eq!(budget.room(2, LIMIT), 2);
        assert!(budget.sequences.is_empty());
    }
}
