//! The digest by which the simulator compares states and responses.

use kontiki_values::codec::{CodecError, Encoding, Value};
use kontiki_values::survey::{Doubts, Findings, Sample, Survey};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A digest with the names of its fields, by which the simulator compares values as replicas do.
#[derive(Clone, Debug, Default)]
#[doc(alias("digest", "state hash", "checksum"))]
pub struct Fingerprint {
    survey: Survey,
    /// The value, if round trips must decide whether its order counts.
    sample: Option<Sample>,
}

impl Fingerprint {
    /// Returns the fingerprint of a state, in a release with this version.
    ///
    /// # Errors
    /// Serde cannot serialize the value.
    pub fn of_state<T>(state: &T, version: u32) -> Result<Self, CodecError>
    where
        T: Serialize + DeserializeOwned,
    {
        Self::with_findings(state, version, Encoding::MessagePack, &Findings::default())
    }

    /// Returns the fingerprint of a value that cannot be decoded. Its order counts, except in maps and known sets.
    ///
    /// # Errors
    /// Serde cannot serialize the value.
    pub fn of_view(view: &impl Serialize) -> Result<Self, CodecError> {
        let mut fingerprint = Self::of_response(view, 0)?;
        fingerprint.survey.vouch_except(&Doubts::new());
        Ok(fingerprint)
    }

    /// Returns the fingerprint of a response, whose order does not count.
    ///
    /// # Errors
    /// Serde cannot serialize the value.
    pub fn of_response(response: &impl Serialize, version: u32) -> Result<Self, CodecError> {
        Ok(Self { survey: Survey::of(response, version, &Findings::default())?, sample: None })
    }

    pub(super) fn with_findings(
        state: &dyn Value,
        version: u32,
        encoding: Encoding,
        findings: &Findings,
    ) -> Result<Self, CodecError> {
        let sample = Some(Sample::of(state, encoding)?);
        Ok(Self { survey: Survey::of(state, version, findings)?, sample })
    }

    /// Returns the path of a field that both values have, and in which they differ. The path is
    /// empty if they differ only as a whole.
    pub fn difference(&self, other: &Self) -> Option<String> {
        let doubts = self.survey.doubts(&other.survey.digest);
        let Some(samples) =
            self.sample.as_ref().zip(other.sample.as_ref()).filter(|_| !doubts.is_empty())
        else {
            return self.survey.difference(&other.survey.digest).map(str::to_owned);
        };
        let [own, others] = [(self, samples.0), (other, samples.1)].map(|(value, sample)| {
            let mut survey = value.survey.clone();
            survey.vouch(sample, &doubts, &Findings::default());
            survey
        });
        own.difference(&others.digest).map(str::to_owned)
    }
}
