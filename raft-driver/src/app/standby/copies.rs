//! Does the jobs of a standby on its copy of the state, and compares the copies.

use std::panic::{self, AssertUnwindSafe};

use bytes::Bytes;

use super::{Batch, Finding, Job, Slot};
use crate::app::any::{AnyApp, AppType, Call, Execution, Step};
use crate::app::digest::{Rules, Survey};
use crate::app::format::Format;
use crate::app::image::Capture;
use crate::app::replica::survey;
use crate::app::runner::Host;
use crate::applier::describe;
use crate::codec::CodecError;

pub(super) struct Copies {
    app: &'static AppType,
    own: Own,
    /// The last digest, until a command follows.
    digest: Option<(Rules, Survey)>,
    unsaved: Vec<Unsaved>,
    has_captured: bool,
}

enum Own {
    Encoded(Vec<u8>),
    Decoded(Box<dyn AnyApp>),
    /// The description of a difference from the serving copy.
    Differing(String),
}

/// A snapshot, and the state that it gives back. That state repeats the later commands too.
struct Unsaved {
    bytes: Bytes,
    decoded: Box<dyn AnyApp>,
    slot: Slot,
}

impl Copies {
    pub(super) fn new(app: &'static AppType, state: Vec<u8>) -> Self {
        let own = Own::Encoded(state);
        Self { app, own, digest: None, unsaved: Vec::new(), has_captured: false }
    }

    /// Returns whether the copies should exchange their roles.
    pub(super) fn has_captured(&self) -> bool {
        self.has_captured
    }

    pub(super) fn is_encoded(&self) -> bool {
        matches!(self.own, Own::Encoded(_))
    }

    pub(super) fn perform(&mut self, job: Job, host: Option<&dyn Host>) -> Vec<Finding> {
        let mut findings = Vec::new();
        let done = match job {
            Job::Follow(batch) => self.attempt(|copies| copies.follow(&batch)),
            Job::Digest(check, rules) => {
                let now = || host.map(Host::now).unwrap_or_default();
                let mut digest = None;
                let done = self.attempt(|copies| {
                    let state = copies.state()?;
                    let start = now();
                    let taken = survey(state, rules);
                    digest = Some((taken.clone(), now().saturating_sub(start)));
                    copies.digest = Some((rules, taken));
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
        Capture::bare(None).encode(self.state().map_err(CodecError)?)?.decode()
    }

    /// Exchanges the standby with the serving copy, which has made the same steps.
    pub(super) fn exchange(&mut self, serving: &mut dyn AnyApp) {
        if let Own::Decoded(own) = &mut self.own {
            (self.app.exchange)(&mut **own, serving);
        }
    }

    /// Compares the copy that has served with the captures of the other one. Releases the snapshots, or returns
    /// the difference.
    pub(super) fn compare(&mut self) -> Option<String> {
        self.has_captured = false;
        let digest = self.digest.take();
        let unsaved = std::mem::take(&mut self.unsaved);
        let compared = guarded(|| {
            let served = self.state()?;
            if let Some((rules, digest)) = digest {
                check_equal(&survey(served, rules), &digest)?;
            }
            unsaved.iter().try_for_each(|unsaved| {
                check_equal(
                    &survey(served, Rules::Fields),
                    &survey(&*unsaved.decoded, Rules::Fields),
                )
            })
        });
        for Unsaved { bytes, slot, .. } in unsaved {
            slot.get_or_init(|| compared.clone().map(|()| bytes).map_err(CodecError));
        }
        compared.err()
    }

    fn follow(&mut self, batch: &Batch) -> Result<(), String> {
        self.digest = None;
        repeat(self.state()?, batch)?;
        self.unsaved.iter_mut().try_for_each(|unsaved| repeat(&mut *unsaved.decoded, batch))
    }

    /// A state that does not come back from its encoding only gets no snapshot, as without a standby.
    fn encode(&mut self, capture: Capture, slot: &Slot) -> Result<(), String> {
        if Slot::strong_count(slot) == 1 {
            return Ok(()); // Its reader was dropped.
        }
        let encoded = capture.encode(self.state()?);
        match encoded.and_then(|encoded| Ok((encoded.decode()?, encoded.bytes()))) {
            Ok((decoded, bytes)) => {
                self.unsaved.push(Unsaved { bytes, decoded, slot: Slot::clone(slot) });
                self.has_captured = true;
            }
            Err(error) => refuse(slot, &error.0),
        }
        Ok(())
    }

    /// Does work that calls the app. After an error or a panic, the copies differ for good.
    fn attempt(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        guarded(|| work(self)).inspect_err(|reason| {
            self.unsaved.drain(..).for_each(|unsaved| refuse(&unsaved.slot, reason));
            self.own = Own::Differing(reason.clone());
        })
    }

    fn state(&mut self) -> Result<&mut dyn AnyApp, String> {
        if let Own::Encoded(bytes) = &self.own {
            let decoded = (self.app.decode)(self.app.encoding, bytes);
            self.own = Own::Decoded(decoded.map_err(|error| failure(&error))?);
        }
        match &mut self.own {
            Own::Decoded(state) => Ok(&mut **state),
            Own::Differing(reason) => Err(reason.clone()),
            Own::Encoded(_) => unreachable!("it was decoded"),
        }
    }
}

fn guarded(work: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    let failed = |panic: Box<_>| Err(format!("the standby has failed: {}", describe(&*panic)));
    panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(failed)
}

/// Makes the steps of a batch, and fails unless each has the same response as before.
fn repeat(state: &mut dyn AnyApp, batch: &Batch) -> Result<(), String> {
    let survey = &mut Survey::for_responses(Rules::Fields);
    let responses = &mut Vec::new();
    for ((step, context, command), expected) in batch.steps.iter().zip(&batch.responses) {
        responses.clear();
        let call = match step {
            Step::Command(encoding) => {
                Some(Call { encoding, command, unchecked: None, format: Format::NEWEST, responses })
            }
            Step::Timer => None,
            Step::DroppedTimer => {
                state.repeat(step, context, command).map_err(|error| failure(&error))?;
                continue;
            }
        };
        let mut execution = Execution::new(context, call, None, survey);
        state.execute(&mut execution).map_err(|error| failure(&error))?;
        if execution.response_hash != *expected {
            return Err(difference(&format!("its response to entry {}", context.index)));
        }
    }
    Ok(())
}

fn check_equal(served: &Survey, other: &Survey) -> Result<(), String> {
    if served.whole == other.whole {
        return Ok(());
    }
    Err(difference(&match served.digest.difference(&other.digest).map(|id| served.path(id)) {
        None | Some("") => "its state".to_owned(),
        Some(path) => format!("`{path}` of its state"),
    }))
}

fn difference(place: &str) -> String {
    format!(
        "this node differs from its standby in {place}, perhaps through a field that serde skips"
    )
}

fn failure(error: &CodecError) -> String {
    format!("the standby has failed: {error}")
}

fn refuse(slot: &Slot, reason: &str) {
    slot.get_or_init(|| Err(CodecError(reason.to_owned())));
}
