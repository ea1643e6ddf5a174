//! Structural hashing of serde values, and the round-trip checks of their encoding.
//!
//! | module | catches | checked for |
//! |---|---|---|
//! | `fidelity` | a value that loses data when it is decoded | commands, responses, rows, queries and states, before they are written |
//! | `stability` | a field that differs from its own round trip, and so cannot be compared | states, responses and rows |
//! | `completeness` | a field that this release does not know, which serde would drop | commands and query arguments from other processes |
//! | `digest` | a replica whose state or responses differ from those of others | states and responses, at each check |

pub(crate) mod completeness;
pub(crate) mod digest;
pub(crate) mod fidelity;
pub(crate) mod stability;
