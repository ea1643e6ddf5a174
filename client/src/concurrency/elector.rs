//! Leader election as in Kubernetes: the leader renews a record, and another candidate may take it
//! after it has not changed for the lease duration. Candidates measure this time on their own
//! clock, from when they last saw a change. They never compare the times in the record with a
//! clock.
//!
//! ```text
//!  leader     renew ── renew ── renew ─ ✗ ─ ✗ ─ ✗ ─┤ renew deadline: stops leading
//!  candidate    sees     sees     sees ─────────────────────┤ lease duration: takes the record
//! ```
//!
//! **Guarantees.** At most one candidate leads, if all clocks run at the same speed: the renew
//! deadline is shorter than the lease duration. A paused leader may believe that it leads until it
//! reads the clock, so its writes must carry the token.
//!
//! **Assumptions.** Identities are unique. A process that restarts with the same identity takes its
//! record back without waiting.
//!
//! **Cost.** One read per retry period for each candidate and one write for the leader, even when
//! nothing changes. Failover takes up to the lease duration. An
//! [`election`](crate::concurrency::election) fails over as soon as the lease ends.

use std::sync::Arc;
use std::time::Duration;

use crate::proto::etcdserverpb::{Compare, PutRequest, TxnRequest};
use crate::proto::mvccpb::KeyValue;
use crate::{Client, ClientError};
use bytes::Bytes;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::concurrency::clock::BootInstant;
use crate::concurrency::fence::Token;
use crate::concurrency::metrics::{Kind, Meter};
use crate::concurrency::store::revision;
use crate::concurrency::validity::Validity;

/// The record, the identity and the times of a candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectorOptions {
    /// The key that stores the record.
    pub key: String,
    /// The name of this candidate. It must be unique.
    pub identity: String,
    /// The time that other candidates wait while the record does not change, in whole seconds.
    pub lease_duration: Duration,
    /// The time without a successful renewal after which the leader stops leading.
    pub renew_deadline: Duration,
    /// The pause between two attempts to acquire or renew the record.
    pub retry_period: Duration,
}

/// Invalid [`ElectorOptions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ElectorError {
    /// The lease duration is not a whole number of seconds: the record cannot store it.
    #[error("the lease duration {0:?} must be a whole number of seconds, at least one")]
    LeaseDuration(Duration),
    /// Another candidate could take the record before the leader stops.
    #[error("the renew deadline {0:?} must be shorter than the lease duration")]
    RenewDeadline(Duration),
    /// A leader would stop after one failed renewal.
    #[error("the retry period {0:?} must be above zero and shorter than the renew deadline")]
    RetryPeriod(Duration),
    /// An empty identity marks a released record.
    #[error("the identity must not be empty")]
    Identity,
}

/// Callbacks of a [`LeaseElector`]. They run in order in the task of the elector and must not
/// block.
pub trait LeaderCallbacks {
    /// This candidate leads. Its token is larger than those of all earlier leaders. Stop all work
    /// when `until` is cancelled; this happens before
    /// [`on_stopped_leading`](Self::on_stopped_leading) is called.
    fn on_started_leading(&mut self, token: Token, until: CancellationToken);
    /// This candidate does not lead any more. Called once for each `on_started_leading`.
    fn on_stopped_leading(&mut self);
    /// The leader has changed, possibly to this candidate.
    fn on_new_leader(&mut self, identity: &str);
}

/// The record, with the fields of the Kubernetes leader election record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The identity of the leader; empty after a release.
    pub holder_identity: String,
    /// The time that candidates wait while the record does not change.
    pub lease_duration_seconds: u64,
    /// When the holder acquired the record, by its own clock. For information only.
    pub acquire_time: String,
    /// When the holder last renewed the record, by its own clock. For information only.
    pub renew_time: String,
    /// The number of acquisitions after the first one.
    pub lease_transitions: u64,
}

/// A candidate that campaigns until it is cancelled.
#[derive(Debug)]
pub struct LeaseElector {
    client: Client,
    options: ElectorOptions,
    seen: Option<ObservedRecord>,
    /// The last identity passed to `on_new_leader`.
    reported_leader: String,
    meter: Meter,
}

/// The record as it was last read.
#[derive(Debug)]
struct ObservedRecord {
    record: Record,
    mod_revision: i64,
    /// An upper bound of the time of the last change.
    changed_at: BootInstant,
}

/// One leadership of this candidate.
struct Term {
    record: Record,
    /// The revision of this leader's last write.
    mod_revision: i64,
    validity: Arc<Validity>,
}

impl ElectorOptions {
    /// Uses the default times of Kubernetes: 15 s lease duration, 10 s renew deadline, 2 s retry
    /// period.
    pub fn new(key: impl Into<String>, identity: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            identity: identity.into(),
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
        }
    }

    fn check(&self) -> Result<(), ElectorError> {
        let Self { lease_duration, renew_deadline, retry_period, .. } = *self;
        if lease_duration.as_secs() == 0 || lease_duration.subsec_nanos() != 0 {
            return Err(ElectorError::LeaseDuration(lease_duration));
        }
        if renew_deadline >= lease_duration {
            return Err(ElectorError::RenewDeadline(renew_deadline));
        }
        if retry_period.is_zero() || retry_period >= renew_deadline {
            return Err(ElectorError::RetryPeriod(retry_period));
        }
        if self.identity.is_empty() { Err(ElectorError::Identity) } else { Ok(()) }
    }
}

impl LeaseElector {
    /// Creates a candidate. Call [`run`](Self::run) to start it.
    ///
    /// # Errors
    /// Fails if the options are invalid.
    pub fn new(client: &Client, options: ElectorOptions) -> Result<Self, ElectorError> {
        options.check()?;
        // A call that hangs must end in time for the next attempt.
        let client = client.with_command_timeout(options.retry_period);
        let meter = client.meters.meter(Kind::LeaseElector, &options.key);
        Ok(Self { client, options, seen: None, reported_leader: String::new(), meter })
    }

    /// Campaigns and leads, any number of times, until `cancel` is cancelled. Then it releases the
    /// record, so that another candidate can lead at once. Errors of the store are retried.
    pub async fn run(mut self, callbacks: &mut impl LeaderCallbacks, cancel: CancellationToken) {
        while let Some(term) = cancel.run_until_cancelled(self.acquire(callbacks)).await {
            let until = CancellationToken::new();
            let token = Token::of_revision(term.mod_revision);
            let identity = self.options.identity.as_bytes();
            let tenure = self.meter.acquired(token, identity, Arc::clone(&term.validity));
            self.report_leader(callbacks, term.record.holder_identity.clone());
            callbacks.on_started_leading(token, until.clone());
            let released = self.lead(term, &cancel).await;
            until.cancel();
            tenure.end();
            callbacks.on_stopped_leading();
            if let Some(term) = released {
                self.release(term).await;
            }
        }
        self.meter.observed(b"");
    }

    /// Waits until the record is available, and acquires it.
    async fn acquire(&mut self, callbacks: &mut impl LeaderCallbacks) -> Term {
        loop {
            if let Ok(Some(term)) = self.try_acquire(callbacks).await {
                return term;
            }
            // Random pauses spread candidates that started at the same time.
            sleep(self.options.retry_period.mul_f64(rand::random_range(1.0..1.2))).await;
        }
    }

    async fn try_acquire(
        &mut self,
        callbacks: &mut impl LeaderCallbacks,
    ) -> Result<Option<Term>, ClientError> {
        self.refresh().await?;
        let (transitions, mod_revision) = match &self.seen {
            None => (0, 0),
            Some(seen) => {
                let held_for = Duration::from_secs(seen.record.lease_duration_seconds);
                let ours = seen.record.holder_identity == self.options.identity;
                let free = ours || seen.record.holder_identity.is_empty();
                if !free && BootInstant::now() < seen.changed_at + held_for {
                    let holder = seen.record.holder_identity.clone();
                    self.meter.observed(holder.as_bytes());
                    self.report_leader(callbacks, holder);
                    return Ok(None);
                }
                (seen.record.lease_transitions + 1, seen.mod_revision)
            }
        };
        let now = now_rfc3339();
        let record = Record {
            holder_identity: self.options.identity.clone(),
            lease_duration_seconds: self.options.lease_duration.as_secs(),
            acquire_time: now.clone(),
            renew_time: now,
            lease_transitions: transitions,
        };
        let sent_at = BootInstant::now();
        let validity = Arc::new(Validity::new(sent_at, sent_at + self.options.renew_deadline));
        // If the outcome is unknown, the next read finds a record of this candidate and takes it
        // over.
        let written = self.write(&record, mod_revision).await?;
        let term = written.map(|mod_revision| Term { record, mod_revision, validity });
        Ok(term.filter(|term| term.validity.deadline().is_some()))
    }

    /// Leads until the renew deadline passes or the record is lost. Returns the term to release if
    /// `cancel` ends the leadership first.
    async fn lead(&mut self, mut term: Term, cancel: &CancellationToken) -> Option<Term> {
        loop {
            let remaining = term.validity.deadline()?.remaining();
            let renewal = async {
                sleep(self.options.retry_period).await;
                self.renew(&mut term).await
            };
            let outcome = tokio::select! {
                biased;
                () = cancel.cancelled() => None,
                () = sleep(remaining) => return None,
                outcome = renewal => Some(outcome),
            };
            match outcome {
                None => return Some(term),
                Some(Ok(true) | Err(_)) => {}
                Some(Ok(false)) => return None,
            }
        }
    }

    /// Renews the record. Returns `false` if another candidate has acquired it.
    async fn renew(&self, term: &mut Term) -> Result<bool, ClientError> {
        let sent_at = BootInstant::now();
        let record = Record { renew_time: now_rfc3339(), ..term.record.clone() };
        let written = match self.write(&record, term.mod_revision).await? {
            Some(mod_revision) => mod_revision,
            // An earlier write of this leader may have been executed without an answer. Writes of
            // other candidates have another holder or another transition count.
            None => match self.read().await? {
                Some((found, mod_revision)) if is_same_term(&found, &record) => {
                    term.mod_revision = mod_revision;
                    // Only a write extends the deadline.
                    return Ok(true);
                }
                Some(_) | None => return Ok(false),
            },
        };
        term.record = record;
        term.mod_revision = written;
        term.validity.extend(sent_at, sent_at + self.options.renew_deadline);
        Ok(true)
    }

    /// Releases the record if this leader still holds it. Takes one retry period at most. If it
    /// fails, the other candidates wait for the lease duration.
    async fn release(&self, term: Term) {
        let record = Record {
            holder_identity: String::new(),
            lease_duration_seconds: 1,
            renew_time: now_rfc3339(),
            ..term.record.clone()
        };
        let release = async {
            if self.write(&record, term.mod_revision).await?.is_none()
                && let Some((found, mod_revision)) = self.read().await?
                && is_same_term(&found, &term.record)
            {
                // An earlier renewal was executed without an answer.
                self.write(&record, mod_revision).await?;
            }
            Ok::<_, ClientError>(())
        };
        let _ = timeout(self.options.retry_period, release).await;
    }

    /// Writes the record if its revision is still `mod_revision`. Returns the new revision.
    async fn write(&self, record: &Record, mod_revision: i64) -> Result<Option<i64>, ClientError> {
        let key = Bytes::from(self.options.key.clone());
        let value = serde_json::to_vec(record).unwrap_or_default();
        let txn = TxnRequest::when([Compare::mod_revision(key.clone(), mod_revision)]);
        let answer = self.client.txn(txn.then(PutRequest::new(key, value))).await?;
        Ok(answer.succeeded.then(|| revision(&answer)))
    }

    /// Reads the record, and notes the time if it has changed.
    async fn refresh(&mut self) -> Result<(), ClientError> {
        let found = self.read().await?;
        let seen = self.seen.take();
        self.seen = found.map(|(record, mod_revision)| match seen {
            Some(seen) if seen.mod_revision == mod_revision => seen,
            // Counts from the answer, which is later than the change: waiting too long is safe.
            _ => ObservedRecord { record, mod_revision, changed_at: BootInstant::now() },
        });
        Ok(())
    }

    async fn read(&self) -> Result<Option<(Record, i64)>, ClientError> {
        let found = self.client.get(self.options.key.clone()).await?;
        Ok(found.map(|kv| (parse(&kv), kv.mod_revision)))
    }

    fn report_leader(&mut self, callbacks: &mut impl LeaderCallbacks, holder: String) {
        if self.reported_leader != holder {
            callbacks.on_new_leader(&holder);
            self.reported_leader = holder;
        }
    }
}

fn is_same_term(found: &Record, written: &Record) -> bool {
    found.holder_identity == written.holder_identity
        && found.lease_transitions == written.lease_transitions
        && found.acquire_time == written.acquire_time
}

/// Parses a record. An invalid value counts as a released record.
fn parse(kv: &KeyValue) -> Record {
    serde_json::from_slice(&kv.value).unwrap_or_else(|_| Record {
        holder_identity: String::new(),
        lease_duration_seconds: 0,
        acquire_time: String::new(),
        renew_time: String::new(),
        lease_transitions: 0,
    })
}

/// Returns the time of day in the format of Kubernetes: RFC 3339 with microseconds.
fn now_rfc3339() -> String {
    format!("{:.6}", Timestamp::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_times_that_permit_two_leaders_or_none() {
        let options = ElectorOptions::new("record", "a");
        assert_eq!(options.check(), Ok(()));
        let s = Duration::from_secs;
        let with = |lease, renew, retry| {
            ElectorOptions {
                lease_duration: lease,
                renew_deadline: renew,
                retry_period: retry,
                ..options.clone()
            }
            .check()
        };
        assert_eq!(with(s(10), s(10), s(1)), Err(ElectorError::RenewDeadline(s(10))));
        assert_eq!(with(s(10), s(5), s(5)), Err(ElectorError::RetryPeriod(s(5))));
        assert_eq!(with(s(10), s(5), s(0)), Err(ElectorError::RetryPeriod(s(0))));
        let half = Duration::from_millis(2500);
        assert_eq!(with(half, s(2), s(1)), Err(ElectorError::LeaseDuration(half)));
        let unnamed = ElectorOptions { identity: String::new(), ..options.clone() };
        assert_eq!(unnamed.check(), Err(ElectorError::Identity));
    }

    #[test]
    fn the_record_has_the_json_format_of_kubernetes() {
        let text = r#"{"holderIdentity":"a","leaseDurationSeconds":15,"acquireTime":"2026-01-02T03:04:05.000006Z","renewTime":"2026-01-02T03:04:07.000000Z","leaseTransitions":3}"#;
        let record: Record = serde_json::from_str(text).expect("a record");
        assert_eq!((&record.holder_identity[..], record.lease_transitions), ("a", 3));
        assert_eq!(serde_json::to_string(&record).expect("a record"), text);
        let now = now_rfc3339();
        assert!(now.len() == 27 && now.ends_with('Z') && &now[19..20] == ".", "{now}");
    }
}
