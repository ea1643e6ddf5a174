//! Names the parts of a replica's values that are [not compared](crate::values::stability) with other replicas.

use std::sync::Arc;

use super::Replica;
use crate::app::any::AnyApp;
use crate::codec::CodecError;
use crate::values::digest::{Fingerprint, Rules};
use crate::values::stability::StateStability;

const REMEDY: &str = "not compared, because it differs from its own round trip; normalise the value in \
    `apply`, or write its map in the order of the keys";

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Describes each part that differs from its own round trip, such as "`fees.*` of the state", with the remedy.
    pub fn uncompared(&self) -> Vec<String> {
        let describe = |path: &String, owner| match path.as_str() {
            "" => format!("the outermost value of {owner}"),
            path => format!("`{path}` of {owner}"),
        };
        let state = self.stability().fields();
        let mut parts = Vec::from_iter(state.values().map(|path| describe(path, "the state")));
        let responses = self.app.responses.stability.fields.values();
        parts.extend(responses.map(|path| describe(path, "the responses")));
        let tables = self.app.rows.iter().flat_map(|rows| rows.stability.unordered_tables());
        parts.extend(tables.map(|table| format!("the text in some rows of the table `{table}`")));
        parts.sort();
        parts.dedup();
        parts.iter().map(|part| format!("{part}: {REMEDY}")).collect()
    }

    /// Returns the fingerprint of the state, without those parts.
    ///
    /// # Errors
    /// Serde cannot serialize the state.
    pub fn fingerprint(&self) -> Result<Fingerprint, CodecError> {
        let rules = Rules::newest(self.version());
        (self.app_type().digest)(self.app.state.erased(), rules, self.stability()).map(Fingerprint)
    }

    pub(super) fn stability(&self) -> &Arc<StateStability> {
        &self.app.savepoint.stability
    }

    pub(super) fn comparison_rules(&self) -> Rules {
        self.group.format.comparison(self.version())
    }
}
