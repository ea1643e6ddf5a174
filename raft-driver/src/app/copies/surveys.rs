//! Computes the [digest](kontiki_values::survey) of a state, and tests its order if that is in doubt.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kontiki_values::digest::Digest;
use kontiki_values::survey::{Doubts, Findings, Sample, Survey};

use crate::app::any::AnyApp;
use crate::app::snapshot::scratch::Buffer;
use crate::app::supervisor::Inquiry;
use crate::timers;

/// The most checks that wait for their digest: those of the last reports in the log at the start,
/// and the newest one.
pub(crate) const DIGESTS_MAX: usize = 8;

/// The digest of a state, with what else the pass has found.
#[derive(Clone, Default)]
pub(crate) struct Surveyed {
    pub(crate) survey: Survey,
    /// The number of [`Timers`](crate::Timers) in the state.
    pub(crate) timers: u8,
    /// The duration of the pass, without any test.
    pub(crate) time: Duration,
    /// The test that is still due. It needs only these bytes, and may take long.
    test: Option<(Sample, Doubts)>,
}

/// A state whose digest needs no further access to it.
pub(crate) struct Transcribed {
    marked: Buffer,
    version: u32,
    timers: u8,
    /// The duration of the encoding.
    pub(crate) time: Duration,
}

impl Transcribed {
    /// Encodes a state, unless that fails.
    pub(crate) fn of(state: &dyn AnyApp, mut marked: Buffer) -> Option<Self> {
        let (written, timers) = timers::count_in(|| state.value().append_marked(&mut marked.bytes));
        let version = state.app_type().version;
        written.is_ok().then_some(Self { marked, version, timers, time: Duration::ZERO })
    }

    pub(crate) fn surveyed(self, findings: &Findings) -> Surveyed {
        let Self { marked, version, timers, time } = self;
        let survey = Survey::of_marked(&marked.bytes, version, findings).unwrap_or_default();
        Surveyed { survey, timers, time, test: None }
    }
}

impl Surveyed {
    /// Passes over a state. A state that cannot be serialized gets an empty digest, and is not compared.
    pub(crate) fn of(state: &dyn AnyApp, findings: &Findings, inquiry: Inquiry) -> Self {
        /// A state that fails does so at each check, so the warnings become rarer.
        static FAILURES: AtomicU64 = AtomicU64::new(1);
        let app = state.app_type();
        let (survey, timers) =
            timers::count_in(|| Survey::of(state.value(), app.version, findings));
        let survey = survey.unwrap_or_else(|error| {
            if FAILURES.fetch_add(1, Relaxed).is_power_of_two() {
                tracing::warn!(%error, "the state is neither compared nor saved");
            }
            Survey::default()
        });
        let Inquiry { mut doubts, known } = inquiry;
        doubts.extend(known.iter().flat_map(|digest| survey.doubts(digest)));
        let sample = survey.has_order_in(&doubts).then(|| Sample::of(state.value(), app.encoding));
        let test = sample.and_then(Result::ok).map(|sample| (sample, doubts));
        Self { survey, timers, time: Duration::ZERO, test }
    }

    pub(crate) fn needs_test(&self) -> bool {
        self.test.is_some()
    }

    pub(crate) fn tested(mut self, findings: &Findings) -> Self {
        if let Some((sample, doubts)) = self.test.take() {
            self.survey.vouch(&sample, &doubts, findings);
        }
        self
    }
}

/// Returns the path of a field in which a state differs from the digest of another copy in this process. The path is
/// empty if they differ only as a whole.
pub(crate) fn difference(state: &dyn AnyApp, copy: &Digest, findings: &Findings) -> Option<String> {
    let inquiry = Inquiry { known: vec![copy.clone()], ..Inquiry::default() };
    let survey = Surveyed::of(state, findings, inquiry).tested(findings).survey;
    let as_a_whole = (!survey.has_structure_of(copy)).then_some("");
    survey.difference_from_earlier(copy).or(as_a_whole).map(str::to_owned)
}
