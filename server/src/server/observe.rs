//! Metrics, the audit log and the trace.
//!
//! The layers above report what happens. This layer only records it, and never changes the outcome
//! of a request.

pub(super) mod audit;
pub(super) mod metrics;
pub(super) mod trace;
