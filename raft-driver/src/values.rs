//! Structural hashing of serde values, and the round-trip checks of their encoding.
//!
//! | module | catches | checked for |
//! |---|---|---|
//! | `fidelity` | a value that loses data when it is decoded | commands, responses, rows, queries and states, before they are written |
//! | `stability` | a field that differs from its own round trip, and so cannot be compared | states, responses and rows |
//! | `completeness` | a field that this release does not know, which serde would drop | commands and query arguments from other processes |
//! | `digest` | a replica whose state differs from those of others | states, at each check |
//! | `responses` | a replica whose responses differ from those of others | all responses between two checks |
//!
//! Two serializers compute the hashes. The one of `digest` keeps a sum for each field. `lean` observes the encoder, and
//! hashes commands and responses as a whole.

pub(crate) mod completeness;
pub(crate) mod digest;
pub(crate) mod fidelity;
pub(crate) mod lean;
pub(crate) mod responses;
pub(crate) mod stability;
pub(crate) mod subject;
