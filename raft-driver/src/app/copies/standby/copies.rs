//! Runs the jobs of a *standby*: a second copy of the state in this process, which replays the
//! commands and takes the snapshots and digests (*captures*), so that the serving copy need not
//! pause.
//!
//! After a capture, the two copies exchange their roles, and the copy that has served is compared
//! with the capture. **A snapshot is withheld until that comparison.** Meanwhile, the state decoded
//! from it replays the later commands too. The bytes are released only if that state equals the
//! copy that has served.
//!
//! A snapshot that differs is only refused. If the standby itself panics in a job, or responds
//! differently to a command, the copies count as different permanently.

use kontiki_values::codec::Reason;
use kontiki_values::digest::Digest;
use kontiki_values::survey::Findings;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use bytes::Bytes;

use super::{Batch, Finding, Job, Slot};
use crate::app::any::{AnyApp, AppType};
use crate::app::contract::host::Host;
use crate::app::copies::steps;
use crate::app::copies::surveys::{self, Surveyed};
use crate::app::snapshot::{Capture, Parts};
use crate::app::supervisor::Inquiry;
use crate::panics::describe;
use kontiki_values::codec::CodecError;

pub(super) struct Copies {
    app: &'static AppType,
    own: StandbyState,
    /// The last digest, until a command follows.
    digest: Option<Digest>,
    unsaved: Vec<Unsaved>,
    has_captured: bool,
    round_trips: Arc<Findings>,
}

enum StandbyState {
    Encoded(Bytes),
    Decoded(Box<dyn AnyApp>),
    /// The description of a difference from the serving copy.
    Differing(String),
}

/// A snapshot that is not verified yet, and the state decoded from it. That state replays the later
/// commands too.
struct Unsaved {
    bytes: Parts,
    decoded: Box<dyn AnyApp>,
    slot: Slot,
}

impl Copies {
    pub(super) fn new(app: &'static AppType, state: Bytes, round_trips: Arc<Findings>) -> Self {
        let own = StandbyState::Encoded(state);
        Self { app, own, digest: None, unsaved: Vec::new(), has_captured: false, round_trips }
    }

    /// Returns whether the copies should exchange their roles.
    pub(super) fn has_captured(&self) -> bool {
        self.has_captured
    }

    pub(super) fn is_encoded(&self) -> bool {
        matches!(self.own, StandbyState::Encoded(_))
    }

    pub(super) fn perform(&mut self, job: Job, host: Option<&dyn Host>) -> Vec<Finding> {
        let mut findings = Vec::new();
        let done = match job {
            Job::Follow(batch) => self.attempt(|copies| copies.follow(&batch)),
            Job::Digest(check, inquiry) => {
                let now = || host.map(Host::now).unwrap_or_default();
                let mut digest = None;
                let done = self.attempt(|copies| {
                    let round_trips = Arc::clone(&copies.round_trips);
                    let state = copies.state()?;
                    let start = now();
                    let mut taken = Surveyed::of(state, &round_trips, inquiry);
                    taken.time = now().saturating_sub(start);
                    let taken = taken.tested(&round_trips);
                    copies.digest = Some(taken.survey.digest.clone());
                    digest = Some(Box::new(taken));
                    copies.has_captured = true;
                    Ok(())
                });
                findings.push(Finding::Digest(check, digest));
                done
            }
            Job::Snapshot(capture, slot) => {
                let done = self.attempt(|copies| copies.encode(*capture, &slot));
                done.inspect_err(|reason| refuse(&slot, reason))
            }
        };
        findings.extend(done.err().map(Finding::Difference));
        findings
    }

    /// Returns a copy that has passed through its encoding unchanged.
    pub(super) fn duplicate(&mut self) -> Result<Box<dyn AnyApp>, CodecError> {
        Capture::bare(None, &self.round_trips)
            .encode(self.state().map_err(CodecError::new)?)?
            .decode()
            .map(|(state, _)| state)
    }

    /// Exchanges the standby with the serving copy, which has made the same steps.
    pub(super) fn exchange(&mut self, serving: &mut dyn AnyApp) {
        if let StandbyState::Decoded(own) = &mut self.own {
            (self.app.exchange)(&mut **own, serving);
        }
    }

    /// Compares the copy that has served with the captures of the other one, and releases the snapshots that
    /// equal it. Returns whether all captures do.
    pub(super) fn compare(&mut self) -> bool {
        self.has_captured = false;
        let compared =
            self.digest.take().map_or(Ok(()), |digest| self.check_digest(&digest, of_standby));
        let mut are_equal = compared.is_ok();
        for Unsaved { bytes, decoded, slot } in std::mem::take(&mut self.unsaved) {
            let compared =
                compared.clone().and_then(|()| self.compare_with(&*decoded, of_snapshot));
            are_equal &= compared.is_ok();
            slot.get_or_init(|| compared.map(|()| bytes).map_err(CodecError::new));
        }
        are_equal
    }

    /// Describes how the standby differs from the serving copy, which has made the same steps.
    pub(super) fn difference(&mut self, serving: &dyn AnyApp) -> Option<String> {
        self.compare_with(serving, of_standby).err()
    }

    fn compare_with(
        &mut self,
        other: &dyn AnyApp,
        describe: fn(String) -> String,
    ) -> Result<(), String> {
        let digest = guarded(|| Ok(Surveyed::of(other, &self.round_trips, Inquiry::default())))?;
        self.check_digest(&digest.survey.digest, describe)
    }

    /// Fails with the place in which the standby differs from the digest of another copy.
    fn check_digest(
        &mut self,
        other: &Digest,
        describe: fn(String) -> String,
    ) -> Result<(), String> {
        let round_trips = Arc::clone(&self.round_trips);
        guarded(|| match surveys::difference(self.state()?, other, &round_trips).as_deref() {
            None => Ok(()),
            Some("") => Err(describe("its state".into())),
            Some(path) => Err(describe(format!("`{path}` of its state"))),
        })
    }

    fn follow(&mut self, batch: &Batch) -> Result<(), String> {
        self.digest = None;
        steps::repeat(batch.steps.iter(), self.state()?, None).map_err(of_standby)?;
        self.unsaved.retain_mut(|Unsaved { decoded, slot, .. }| {
            let repeated = steps::repeat(batch.steps.iter(), &mut **decoded, None);
            repeated.map_err(|place| refuse(slot, &of_snapshot(place))).is_ok()
        });
        Ok(())
    }

    /// Encodes a snapshot. A state that fails the round trip only gets no snapshot, as without a
    /// standby.
    fn encode(&mut self, capture: Capture, slot: &Slot) -> Result<(), String> {
        if Slot::strong_count(slot) == 1 {
            return Ok(()); // Its reader was dropped.
        }
        let encoded = capture.encode(self.state()?);
        match encoded.and_then(|encoded| encoded.decode()) {
            Ok((decoded, bytes)) => {
                self.unsaved.push(Unsaved { bytes, decoded, slot: Slot::clone(slot) });
                self.has_captured = true;
            }
            Err(error) => refuse(slot, &error.to_string()),
        }
        Ok(())
    }

    /// Runs `work`, which calls the app. After an error or a panic, the copies differ permanently.
    fn attempt(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        guarded(|| work(self)).inspect_err(|reason| {
            self.unsaved.drain(..).for_each(|unsaved| refuse(&unsaved.slot, reason));
            self.own = StandbyState::Differing(reason.clone());
        })
    }

    fn state(&mut self) -> Result<&mut dyn AnyApp, String> {
        if let StandbyState::Encoded(bytes) = &self.own {
            let decoded = (self.app.decode)(self.app.encoding, bytes);
            self.own = StandbyState::Decoded(decoded.map_err(|error| failure(&error))?);
        }
        match &mut self.own {
            StandbyState::Decoded(state) => Ok(&mut **state),
            StandbyState::Differing(reason) => Err(reason.clone()),
            StandbyState::Encoded(_) => unreachable!("it was decoded"),
        }
    }
}

fn guarded<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let failed = |panic: Box<_>| Err(format!("the standby has failed: {}", describe(&*panic)));
    panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(failed)
}

fn of_snapshot(place: String) -> String {
    format!(
        "a node that started from this snapshot would differ in {place}, perhaps through a field that serde \
         skips, or an arena such as `Slab`"
    )
}

fn of_standby(place: String) -> String {
    format!(
        "this node differs from its standby in {place}, perhaps through a field that serde skips"
    )
}

fn failure(error: &CodecError) -> String {
    format!("the standby has failed: {error}")
}

fn refuse(slot: &Slot, reason: &str) {
    slot.get_or_init(|| Err(CodecError::new(reason.to_owned())));
}
