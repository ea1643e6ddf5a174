//! Metrics, the audit log and the trace.

pub(super) mod audit;
pub(super) mod metrics;
pub(super) mod trace;
