//! Metrics, the audit log, the trace, and reports to the service manager.
//!
//! The layers above report what happens. This layer only records it, and never changes the outcome
//! of a request.

pub(super) mod audit;
pub(super) mod metrics;
pub(super) mod service_manager;
pub(super) mod trace;
