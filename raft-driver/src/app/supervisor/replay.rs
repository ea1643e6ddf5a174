//! Verifies the log replay after a restart: it must reproduce the digests that the reports in the
//! log contain. A *check* is an entry at which every replica computes a digest, and a *report* is a
//! later entry with one member's digest.
//!
//! The check of a report is committed, but the report itself need not be. Its commit may wait for a peer
//! that needs a snapshot of this replica, so the reports count before they are applied.

use kontiki_values::digest::Digest;
use std::collections::BTreeMap;

use kontiki_core::Index;

use super::comparison::Comparison;
use crate::app::entry::{Control, Digests};

/// The reports in the log that are not applied yet.
#[derive(Debug, Default)]
#[cfg_attr(test, derive(Clone, Hash))]
pub(super) struct Replay {
    /// For each node, the last check for which the unapplied log has its report.
    ahead: BTreeMap<u64, Index>,
    /// The last check that had a report at the start.
    end: Index,
    /// The reports after that check, until they are applied.
    reports: Vec<Report>,
}

#[derive(Debug)]
#[cfg_attr(test, derive(Clone, Hash))]
struct Report {
    index: Index,
    node: u64,
    check: Index,
    digests: Digests,
}

impl Replay {
    pub(super) fn preview(&mut self, index: Index, control: &Control) {
        if let Control::Report { node, check, digests, .. } = control {
            let check = Index(*check);
            self.end = self.end.max(check);
            self.reports.retain(|report| report.index > self.end);
            self.reports.push(Report { index, node: *node, check, digests: digests.clone() });
        }
    }

    /// Takes the reports that another replay has [previewed](Self::preview).
    pub(super) fn expect(&mut self, previewed: Self) {
        self.end = previewed.end;
        self.reports = previewed.reports;
    }

    pub(super) fn on_report_ahead(&mut self, node: u64, check: Index, applied: Index) {
        if check > applied {
            let last = self.ahead.entry(node).or_default();
            *last = check.max(*last);
        }
    }

    pub(super) fn forget_reports_ahead(&mut self) {
        self.ahead = BTreeMap::new(); // An emptied map would keep its memory.
    }

    pub(super) fn last_report_ahead(&self, node: u64) -> Index {
        self.ahead.get(&node).copied().unwrap_or_default()
    }

    /// Returns false for an old check, so that a replay computes few digests: the log ahead has reports on a later
    /// one, and no member's newest report is on this one.
    pub(super) fn needs_digest(&self, check: Index) -> bool {
        let reported = || self.ahead.values();
        reported().all(|last| *last <= check) || reported().any(|last| *last == check)
    }

    /// Returns the digests that the log ahead has for a check.
    pub(super) fn reports_on(&self, check: Index) -> Vec<Digest> {
        let reports = self.reports.iter().filter(|report| report.check == check);
        reports.map(|report| report.digests.state.clone()).collect()
    }

    pub(super) fn on_applied(&mut self, applied: Index) {
        if self.ahead.values().all(|check| *check <= applied) {
            self.forget_reports_ahead();
        }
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
            report.index <= applied
                || !comparison.differs_from(report.check, report.node, &report.digests)
        };
        applied >= self.end
            && !self.awaits_digest(comparison)
            && self.reports.iter().all(is_settled)
    }
}
