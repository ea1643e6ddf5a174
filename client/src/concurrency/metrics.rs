//! The metrics of the elections and locks of a client.
//!
//! The leadership of this process is read from the clock when the page is requested, so the page is
//! correct immediately after a pause of the process.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::{CounterVec, GaugeVec, Opts, Registry, TextEncoder};

use crate::Client;
use crate::concurrency::clock::BootInstant;
use crate::concurrency::fence::Token;
use crate::concurrency::validity::Validity;

/// The maximum number of elections and locks on the page.
const NAMES_MAX: usize = 1000;
/// The maximum number of characters of a leader's name.
const LEADER_CHARS_MAX: usize = 200;

/// A way to elect a leader or to lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Election,
    Mutex,
    LeaseElector,
    TtlLock,
}

/// The elections and locks that a client and its clones have used.
#[derive(Debug, Default)]
pub(crate) struct Meters(Mutex<BTreeMap<(Kind, String), Meter>>);

/// Records the events of one election or lock. Clones share the record.
#[derive(Clone, Debug, Default)]
pub(crate) struct Meter(Arc<Mutex<Series>>);

/// An acquisition. The metrics show it until it is ended or dropped, or its deadline passes.
#[derive(Debug)]
pub(crate) struct Tenure {
    meter: Meter,
    number: u64,
}

#[derive(Debug, Default)]
struct Series {
    acquisitions: u64,
    /// The last acquisition, until its [`Tenure`] ends.
    held: Option<Held>,
    /// The leader that an observer or a waiting candidate saw last.
    observed: Option<String>,
}

#[derive(Debug)]
struct Held {
    token: Token,
    identity: Option<String>,
    validity: Arc<Validity>,
}

impl Client {
    /// Returns the metrics of the elections and locks that use this client or a clone of it, in the
    /// text format of Prometheus. Does not ask the store.
    ///
    /// | `kontiki_election_…` | meaning |
    /// |---|---|
    /// | `is_leader` | 1 while this process leads or holds the lock, by its own clock |
    /// | `leader_info` | 1, with the leader's name as the label `leader`, if this process knows it |
    /// | `token` | the fencing token of this process, while it leads |
    /// | `transitions_total` | how often this process has started (`to="leader"`) and stopped (`to="follower"`) to lead |
    /// | `renewal_age_seconds` | the time since this leader sent its last granted renewal |
    ///
    /// Each has the labels `name` and `kind`: `election`, `mutex`, `lease_elector` or `ttl_lock`.
    /// A waiting candidate of an [`Election`](super::Election) knows the leader only if it also
    /// [observes](super::Election::observe) the election.
    ///
    /// The page has at most 1000 names. At that limit, it forgets those that are not in use.
    pub fn metrics(&self) -> String {
        self.meters.page().expect("the names and labels are valid")
    }
}

impl Kind {
    fn label(self) -> &'static str {
        match self {
            Self::Election => "election",
            Self::Mutex => "mutex",
            Self::LeaseElector => "lease_elector",
            Self::TtlLock => "ttl_lock",
        }
    }
}

impl Meters {
    /// Returns the meter of an election or a lock. Beyond the limit, it is not on the page.
    pub(crate) fn meter(&self, kind: Kind, name: &str) -> Meter {
        let key = (kind, name.to_owned());
        let mut meters = self.0.lock();
        if meters.len() == NAMES_MAX && !meters.contains_key(&key) {
            meters.retain(|_, meter| Arc::strong_count(&meter.0) > 1);
            if meters.len() == NAMES_MAX {
                return Meter::default();
            }
        }
        meters.entry(key).or_default().clone()
    }

    fn page(&self) -> prometheus::Result<String> {
        let registry = Registry::new();
        let options = |name, help| Opts::new(name, help).namespace("kontiki_election");
        let gauge = |name, help, labels: &[&str]| {
            let gauge = GaugeVec::new(options(name, help), &[&["kind", "name"], labels].concat())?;
            registry.register(Box::new(gauge.clone())).map(|()| gauge)
        };
        let is_leader = gauge("is_leader", "Whether this process leads or holds the lock.", &[])?;
        let info = gauge("leader_info", "The leader, as this process knows it.", &["leader"])?;
        let token = gauge("token", "The fencing token of this leader.", &[])?;
        let age = gauge("renewal_age_seconds", "The time since this leader's last renewal.", &[])?;
        let help = "The number of times that this process has started or stopped to lead.";
        let changes = CounterVec::new(options("transitions_total", help), &["kind", "name", "to"])?;
        registry.register(Box::new(changes.clone()))?;

        for ((kind, name), meter) in self.0.lock().iter() {
            let kind = kind.label();
            let series = meter.0.lock();
            let valid = series.held.as_ref().filter(|held| held.validity.deadline().is_some());
            let leads = u64::from(valid.is_some());
            is_leader.with_label_values(&[kind, name]).set(leads as f64);
            let started = series.acquisitions;
            for (to, count) in [("leader", started), ("follower", started - leads)] {
                changes.with_label_values(&[kind, name, to]).inc_by(count as f64);
            }
            if let Some(leader) = valid.map_or(&series.observed, |held| &held.identity) {
                info.with_label_values(&[kind, name, leader]).set(1.0);
            }
            if let Some(held) = valid {
                token.with_label_values(&[kind, name]).set(held.token.0 as f64);
            }
            if let Some(held) = &series.held {
                let since = BootInstant::now().since(held.validity.renewed_at());
                age.with_label_values(&[kind, name]).set(since.as_secs_f64());
            }
        }
        TextEncoder::new().encode_to_string(&registry.gather())
    }
}

impl Meter {
    /// Records an acquisition. `identity` is empty for a lock.
    pub(crate) fn acquired(
        &self,
        token: Token,
        identity: &[u8],
        validity: Arc<Validity>,
    ) -> Tenure {
        let mut series = self.0.lock();
        series.acquisitions += 1;
        series.held = Some(Held { token, identity: label(identity), validity });
        series.observed = None;
        Tenure { meter: self.clone(), number: series.acquisitions }
    }

    /// Records the leader that this process has seen. `leader` is empty if there is none.
    pub(crate) fn observed(&self, leader: &[u8]) {
        self.0.lock().observed = label(leader);
    }
}

impl Tenure {
    /// Records the value that the leader has published.
    pub(crate) fn renamed(&self, identity: &[u8]) {
        self.update(|held| held.iter_mut().for_each(|held| held.identity = label(identity)));
    }

    /// Records that this process has given up the acquisition. Idempotent.
    pub(crate) fn end(&self) {
        self.update(|held| *held = None);
    }

    /// Changes the record of this acquisition, unless a later one has replaced it.
    fn update(&self, change: impl FnOnce(&mut Option<Held>)) {
        let mut series = self.meter.0.lock();
        if series.acquisitions == self.number {
            change(&mut series.held);
        }
    }
}

impl Drop for Tenure {
    fn drop(&mut self) {
        self.end();
    }
}

fn label(leader: &[u8]) -> Option<String> {
    let text = || String::from_utf8_lossy(leader).chars().take(LEADER_CHARS_MAX).collect();
    (!leader.is_empty()).then(text)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn valid() -> Arc<Validity> {
        let now = BootInstant::now();
        Arc::new(Validity::new(now, now + Duration::from_secs(3600)))
    }

    fn lines(meters: &Meters, metric: &str) -> Vec<String> {
        let page = meters.page().expect("a page");
        let prefix = format!("kontiki_election_{metric}");
        page.lines().filter_map(|line| line.strip_prefix(&prefix)).map(str::to_owned).collect()
    }

    #[test]
    fn the_end_of_a_former_acquisition_does_not_hide_the_current_one() {
        let meters = Meters::default();
        let meter = meters.meter(Kind::Election, "e");
        let former = meter.acquired(Token(3), b"a", valid());
        let _current = meter.acquired(Token(5), b"b\"\n\xff", valid());
        drop(former);
        assert_eq!(lines(&meters, "token"), [r#"{kind="election",name="e"} 5"#]);
        let leader = r#"{kind="election",leader="b\"\n�",name="e"} 1"#;
        assert_eq!(lines(&meters, "leader_info"), [leader]);
    }

    #[test]
    fn the_names_are_limited_and_those_in_use_are_kept() {
        let meters = Meters::default();
        let meter = |number: usize| meters.meter(Kind::Mutex, &number.to_string());
        let mut used: Vec<_> = (0..NAMES_MAX + 5).map(meter).collect();
        assert_eq!(lines(&meters, "is_leader").len(), NAMES_MAX);
        used.truncate(2);
        meter(2 * NAMES_MAX);
        assert_eq!(lines(&meters, "is_leader").len(), 3);
    }
}
