//! The limits that keep the search away from known faults of the engine. Remove each with its fault.

use std::time::Duration;

use super::plan::Plan;

/// The engine reads the clock before it takes its inputs, so a pause inside a turn backdates commands.
/// Pauses of this length stay within the drift that the ledger allows.
pub(super) const PREEMPTION_MAX: Duration = Duration::from_millis(30);

/// Each replica measures its own responses, so replicas with different encodings disagree on when the table
/// of keys is full.
pub(super) fn may_fill_keys(plan: &Plan) -> bool {
    matches!((plan.version, plan.new_releases), (_, [2]) | (2, [3]))
}
