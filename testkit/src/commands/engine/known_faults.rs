//! The limits that keep the search away from known faults of the engine. Remove each with its fault.

use std::time::Duration;

/// The engine reads the clock before it takes its inputs, so a pause inside a turn backdates commands.
/// Pauses of this length stay within the drift that the ledger allows.
pub(super) const PREEMPTION_MAX: Duration = Duration::from_millis(30);
