//! Names the floats of a state that are [not compared](kontiki_values::survey) with other replicas.

use std::sync::Arc;

use kontiki_values::codec::CodecError;
use kontiki_values::survey::Findings;

use super::Replica;
use super::fingerprint::Fingerprint;
use crate::app::any::{AnyApp, AppType};

const REMEDY: &str = "not compared, because its parser rounds it; write it as a text or an integer";

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Describes each float that a round trip has rounded, such as "`fees.*` of the state", with the remedy.
    pub fn uncompared(&self) -> Vec<String> {
        let describe = |path: String| match path.as_str() {
            "" => format!("the outermost value of the state: {REMEDY}"),
            path => format!("`{path}` of the state: {REMEDY}"),
        };
        self.findings().normalised().rounded.into_iter().flatten().map(describe).collect()
    }

    /// Returns the fingerprint of the state, without those parts.
    ///
    /// # Errors
    /// Serde cannot serialize the state.
    pub fn fingerprint(&self) -> Result<Fingerprint, CodecError> {
        let AppType { version, encoding, .. } = *self.app_type();
        Fingerprint::with_findings(self.app.state.value(), version, encoding, self.findings())
    }

    pub(super) fn findings(&self) -> &Arc<Findings> {
        &self.app.savepoint.findings
    }
}
