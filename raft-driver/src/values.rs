//! Digests of values, and the checks of their encoding.

pub(crate) mod completeness;
pub(crate) mod digest;
pub(crate) mod fidelity;
