//! Shrinks a plan that violates an invariant: first to fewer actions, then to less time.

use std::ops::Range;

use super::Plan;
use super::run::{Violation, run};

/// The largest number of runs per search.
const RUNS_MAX: u32 = 400;

/// Returns the shortest failing plan that was found, and its violation.
pub fn shrink(plan: &Plan, violation: Violation) -> (Plan, Violation) {
    let mut search = Search { best: plan.clone(), violation, runs: 0 };
    // Actions after the violation cannot have caused it.
    let end = search.violation.at.as_millis() as u64;
    search.try_out(|plan| plan.actions.retain(|(at, _)| *at <= end));
    search.drop_actions();
    search.shorten();
    search.drop_actions();
    (search.best, search.violation)
}

/// Tries to remove ever smaller ranges from a list of `len` items (delta debugging). `remove`
/// returns whether it has removed the range.
pub(crate) fn remove_ranges(mut len: usize, mut remove: impl FnMut(Range<usize>) -> bool) {
    let mut range_len = len.div_ceil(2);
    while range_len > 0 {
        let mut at = 0;
        while at < len {
            let end = (at + range_len).min(len);
            if remove(at..end) { len -= end - at } else { at = end }
        }
        range_len /= 2;
    }
}

struct Search {
    best: Plan,
    violation: Violation,
    runs: u32,
}

impl Search {
    /// Applies a change if the plan still fails afterwards. Returns whether it does.
    fn try_out(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        let mut plan = self.best.clone();
        change(&mut plan);
        if plan == self.best || self.runs >= RUNS_MAX {
            return false;
        }
        self.runs += 1;
        let Err(violation) = run(&plan) else { return false };
        (self.best, self.violation) = (plan, violation);
        true
    }

    fn drop_actions(&mut self) {
        remove_ranges(self.best.actions.len(), |range| {
            self.try_out(|plan| drop(plan.actions.drain(range)))
        });
    }

    /// Shortens the fault phase and reduces the number of clients.
    fn shorten(&mut self) {
        let last = self.best.actions.last().map_or(0, |(at, _)| *at);
        self.try_out(|plan| plan.settings.fault_phase_ms = last);
        while self.best.settings.fault_phase_ms > 100
            && self.try_out(|plan| plan.settings.fault_phase_ms /= 2)
        {}
        for clients in [1, 2] {
            if clients < self.best.settings.clients
                && self.try_out(|plan| plan.settings.clients = clients)
            {
                break;
            }
        }
    }
}
