//! Responses that are read from disk while the client receives them.

pub(crate) mod backup;
pub(crate) mod disk;
pub(crate) mod range;
