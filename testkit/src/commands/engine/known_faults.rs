//! The limits that keep the search away from known faults of the engine. Remove each with its fault.

use super::plan::Plan;

/// Each replica measures its own responses, so replicas with different encodings disagree on when the table
/// of keys is full.
pub(super) fn may_fill_keys(plan: &Plan) -> bool {
    matches!((plan.version, plan.new_releases), (_, [2]) | (2, [3]))
}
