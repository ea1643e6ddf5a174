//! Structural hashing of serde values, and the round-trip checks of their encoding.
//!
//! | module | catches | checked for |
//! |---|---|---|
//! | `fidelity` | a value that decodes to another value | commands, responses, rows, queries and states, before they are written |
//! | `completeness` | a field that this release does not know, which serde would drop | commands and query arguments from other processes |
//! | `digest` | a replica whose state or responses differ from those of others | states and responses, at each check |

pub(crate) mod completeness;
pub(crate) mod digest;
pub(crate) mod fidelity;
