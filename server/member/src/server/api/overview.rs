//! The recent past of the cluster as this member knows it, for the page `/ui`.
//!
//! ```text
//!   each member, once a second ── its report ──▶ leader
//!                              ◀── the reports of all, and their replication
//! ```
//! Reports are [questions](kontiki::machine::Handle::ask_leader) at the peer port, so they need no
//! user and no client certificate. Their cost does not depend on the number of open pages.

mod reports;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kontiki::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::Api;
use crate::server::observe::metrics::Latencies;
use reports::{Answer, Relayed, decode, encode};
pub(crate) use reports::{Peer, Report, is_report};

const INTERVAL: Duration = Duration::from_secs(1);
/// The age up to which a report describes the present.
pub(crate) const CURRENT_MAX: Duration = Duration::from_secs(3);
/// The number of samples of the traffic, one for each [`INTERVAL`].
const SAMPLES_MAX: usize = 120;
const CHANGES_MAX: usize = 20;
/// The maximum number of members whose reports are kept, and sent to each of the others.
const REPORTS_MAX: usize = 32;

/// The shared [`History`] of a node.
#[derive(Default)]
pub(crate) struct Overview(Mutex<History>);

#[derive(Default)]
pub(crate) struct History {
    /// The last report of each member, by id.
    pub reports: BTreeMap<u64, Dated<Report>>,
    /// The last description of the replication, and the term of the leader that gave it.
    pub peers: Option<Dated<(u64, Vec<Peer>)>>,
    /// The traffic of the members that have reported, oldest first.
    pub traffic: VecDeque<Dated<Traffic>>,
    /// The leaders since the start of this node, newest first.
    pub changes: VecDeque<Dated<LeaderChange>>,
}

/// A value with its time on this node's clock.
pub(crate) struct Dated<T> {
    pub at: Instant,
    pub value: T,
}

pub(crate) struct Traffic {
    /// Requests per second.
    pub rate: f64,
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

pub(crate) struct LeaderChange {
    pub leader: NodeId,
    pub term: u64,
    /// The time since this node's last contact with the previous leader. `None` for the first leader
    /// after its start.
    pub gap: Option<Duration>,
}

impl Overview {
    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.0.lock()
    }
}

impl Api {
    /// Keeps the overview up to date until the node stops.
    pub(super) async fn keep_overview(self) {
        tokio::select! {
            _ = self.record_leaders() => {}
            _ = self.report_regularly() => {}
        }
    }

    /// Answers the report of a member, as the leader.
    pub(super) fn answer_report(&self, from: NodeId, question: &[u8]) -> Bytes {
        if let Some(report) = decode(question) {
            self.keep_report(from.get(), Dated::now(report));
        }
        let status = self.node.status();
        let peers = status.peers.iter().map(|peer| Peer {
            id: peer.id.get(),
            lag: (peer.matched.0 > 0).then(|| status.committed.0.saturating_sub(peer.matched.0)),
            is_live: peer.is_live,
        });
        let history = self.overview.history();
        let reports = history.reports.iter().map(|(id, report)| Relayed {
            id: *id,
            age_ms: report.at.elapsed().as_millis().try_into().unwrap_or(u64::MAX),
            report: report.value.clone(),
        });
        let term = status.leadership.term.0;
        encode(&Answer { term, peers: peers.collect(), reports: reports.collect() })
    }

    async fn record_leaders(&self) -> Option<()> {
        let mut leadership = self.node.leadership();
        loop {
            let seen = leadership.wait_for(|now| now.leader.is_some()).await?;
            let gap = self.node.status().leader_gap;
            let change = LeaderChange { leader: seen.leader?, term: seen.term.0, gap };
            self.overview.history().add_change(change);
            leadership.wait_for(|now| (now.leader, now.term) != (seen.leader, seen.term)).await?;
        }
    }

    async fn report_regularly(&self) -> Option<()> {
        let mut leadership = self.node.leadership();
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut report = Dated::now(Report::default());
        loop {
            // A new leader gets a report at once, with the requests of the last whole interval.
            let is_tick = tokio::select! {
                _ = ticks.tick() => true,
                changed = leadership.changed() => changed.map(|_| false)?,
            };
            if is_tick {
                let seconds = report.at.elapsed().max(INTERVAL).as_secs_f64();
                let requests = self.metrics.calls.latencies.take();
                let rate = requests.iter().copied().map(f64::from).sum::<f64>() / seconds;
                let bytes = self.reader.size().bytes;
                let quota = self.config.quota_backend_bytes;
                report = Dated::now(Report { term: 0, bytes, quota, rate, requests });
            }
            let now = leadership.current();
            report.value.term = now.term.0;
            self.keep_report(self.id.get(), Dated::now(report.value.clone()));
            if now.leader.is_some() {
                self.exchange(&report.value).await;
            }
            if is_tick {
                self.overview.history().add_sample();
            }
        }
    }

    /// Sends a report to the leader, and keeps its answer. Without one, the last answer grows old.
    async fn exchange(&self, report: &Report) -> Option<()> {
        let answer = timeout(INTERVAL, self.node.ask_leader(encode(report))).await.ok()?.ok()?;
        let Answer { term, peers, reports } = decode(&answer)?;
        for Relayed { id, age_ms, report } in reports {
            if let Some(at) = Instant::now().checked_sub(Duration::from_millis(age_ms)) {
                self.keep_report(id, Dated { at, value: report });
            }
        }
        self.overview.history().peers = Some(Dated::now((term, peers)));
        Some(())
    }

    /// Keeps a report unless a newer one is known, and forgets those of removed members.
    fn keep_report(&self, id: u64, mut report: Dated<Report>) {
        report.value.requests.truncate(Latencies::BUCKETS);
        let members = self.node.membership().current().membership;
        let reports = &mut self.overview.history().reports;
        reports.retain(|id, _| NodeId::new(*id).is_some_and(|id| members.member(id).is_some()));
        let has_room = reports.len() < REPORTS_MAX || id == self.id.get();
        if reports.get(&id).map_or(has_room, |known| known.at <= report.at) {
            reports.insert(id, report);
        }
    }
}

impl History {
    fn add_change(&mut self, change: LeaderChange) {
        // This node may only have lost contact with its leader for a while.
        if self.changes.front().is_none_or(|last| last.value.term != change.term) {
            self.changes.push_front(Dated::now(change));
            self.changes.truncate(CHANGES_MAX);
        }
    }

    fn add_sample(&mut self) {
        let current = self.reports.values().filter(|it| it.at.elapsed() < 2 * INTERVAL);
        let (rates, requests): (Vec<f64>, Vec<&[u32]>) =
            current.map(|it| (it.value.rate, &it.value.requests[..])).unzip();
        let [p50_ms, p99_ms] = [0.5, 0.99].map(|share| Latencies::percentile_ms(&requests, share));
        if self.traffic.len() == SAMPLES_MAX {
            self.traffic.pop_front();
        }
        self.traffic.push_back(Dated::now(Traffic { rate: rates.iter().sum(), p50_ms, p99_ms }));
    }
}

impl<T> Dated<T> {
    fn now(value: T) -> Self {
        Self { at: Instant::now(), value }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_the_newest_samples_and_leaders() {
        let mut history = History::default();
        for term in 1..=200 {
            let leader = NodeId::new(1).expect("not zero");
            history.add_change(LeaderChange { leader, term, gap: None });
            history.add_change(LeaderChange { leader, term, gap: None });
            history.add_sample();
        }
        let terms: Vec<u64> = history.changes.iter().map(|it| it.value.term).collect();
        assert_eq!(terms, (181..=200).rev().collect::<Vec<_>>());
        assert_eq!(history.traffic.len(), SAMPLES_MAX);
    }
}
