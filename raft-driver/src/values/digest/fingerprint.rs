//! The digest by which the simulator compares states and responses.

use serde::Serialize;

use super::{Digester, Rules};
use crate::codec::CodecError;

/// A digest with the names of its fields, by which the simulator compares values as replicas do.
#[derive(Clone, Debug, Default)]
#[doc(alias("digest", "state hash", "checksum"))]
pub struct Fingerprint(pub(crate) Digester);

impl Fingerprint {
    /// Returns the fingerprint of a value that cannot be decoded. It ignores the order of all
    /// sequences that are not known to be lists.
    ///
    /// # Errors
    /// Serde cannot serialize the value.
    pub fn of_view(view: &impl Serialize) -> Result<Self, CodecError> {
        Self::with(Digester::new(Rules::newest(0)), view)
    }

    /// Returns the fingerprint of a response, which ignores the order of lists.
    ///
    /// # Errors
    /// Serde cannot serialize the value.
    pub fn of_response(response: &impl Serialize, version: u32) -> Result<Self, CodecError> {
        Self::with(Digester::for_responses(Rules::newest(version)), response)
    }

    /// Returns the path of a field that both values have, and in which they differ. The path is
    /// empty if they differ only as a whole.
    pub fn difference(&self, other: &Self) -> Option<&str> {
        self.0.digest.difference(&other.0.digest).map(|id| self.0.path(id))
    }

    #[cfg(test)]
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.0.digest == other.0.digest
    }

    fn with(mut digester: Digester, value: &impl Serialize) -> Result<Self, CodecError> {
        digester.add(0, value)?;
        Ok(Self(digester.completed()))
    }
}
