//! Verifies the log replay after a restart: it must reproduce the digests that the reports in the
//! log contain. A *check* is an entry at which every replica computes a digest, and a *report* is a
//! later entry with one member's digest.
//!
//! The check of a report is committed, but the report itself need not be. Its commit may wait for a peer
//! that needs a snapshot of this replica, so the reports count before they are applied.

use kontiki_core::Index;

use crate::app::entry::{Control, Digests};
use crate::app::group::comparison::Comparison;

/// The reports in the log at the start.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The last check that has a report.
    end: Index,
    /// The reports after that check, until they are applied.
    reports: Vec<Report>,
}

#[derive(Debug)]
struct Report {
    index: Index,
    check: Index,
    digests: Digests,
}

impl Replay {
    pub(super) fn preview(&mut self, index: Index, control: &Control) {
        if let Control::Report { check, digests, .. } = control {
            let check = Index(*check);
            self.end = self.end.max(check);
            self.reports.retain(|report| report.index > self.end);
            self.reports.push(Report { index, check, digests: digests.clone() });
        }
    }

    pub(super) fn on_applied(&mut self, applied: Index) {
        if self.reports.last().is_some_and(|last| last.index <= applied) {
            self.reports = Vec::new();
        }
    }

    /// Returns whether a digest that the reports need is still being computed.
    pub(super) fn awaits_digest(&self, comparison: &Comparison) -> bool {
        comparison.is_pending(self.end)
    }

    /// Returns whether the replay is verified. A report that differs decides the standing only once
    /// it is applied, so the replay waits for it.
    pub(super) fn is_verified(&self, applied: Index, comparison: &Comparison) -> bool {
        let is_settled = |report: &Report| {
            report.index <= applied || !comparison.differs_from(report.check, &report.digests)
        };
        applied >= self.end
            && !self.awaits_digest(comparison)
            && self.reports.iter().all(is_settled)
    }
}
