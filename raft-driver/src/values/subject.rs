//! Type erasure for the slow paths of the checks, so that those are compiled once, and not for each type of an app.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::digest::{Digester, Summary};
use crate::codec::{CodecError, Encoding};

/// A value that is checked.
pub(crate) trait Subject {
    fn add_to(&self, digester: &mut Digester) -> Result<Summary, CodecError>;

    fn encode(&self, encoding: Encoding) -> Result<Vec<u8>, CodecError>;

    /// Decodes another value of this type, and adds it to a digester.
    fn add_decoded(
        &self,
        encoding: Encoding,
        bytes: &[u8],
        digester: &mut Digester,
    ) -> Result<(), CodecError>;
}

impl<T: Serialize + DeserializeOwned> Subject for T {
    fn add_to(&self, digester: &mut Digester) -> Result<Summary, CodecError> {
        digester.add(0, self)
    }

    fn encode(&self, encoding: Encoding) -> Result<Vec<u8>, CodecError> {
        encoding.encode(self)
    }

    fn add_decoded(
        &self,
        encoding: Encoding,
        bytes: &[u8],
        digester: &mut Digester,
    ) -> Result<(), CodecError> {
        digester.add(0, &encoding.decode::<T>(bytes)?).map(drop)
    }
}
