//! Bootstrap and membership discovery as pure decisions: how a node founds (bootstraps) a group,
//! joins it, and rejoins it.
//!
//! An empty directory is ambiguous: the group may be new, or the node may have lost its disk, and
//! with it its votes and entries. `decide` chooses each step of a start from the node's settings,
//! its disk and the replies of the other nodes. If the group does not expect the node, it sends a
//! [`Request`], on which a member decides with `admit`. The engine only performs the steps and the
//! changes.

mod action;
mod admit;
mod decide;
mod facts;
mod ids;
mod request;

pub use action::{Cause, Need, OldLog, Standing, StartAction};
pub use admit::{Admission, Certificate, Liveness, Policy, admit, replacement, successor};
pub use decide::{decide, decide_with, superseding};
pub use facts::{Disk, Heard, Intent, Knows, Log, Provisional, Recovery, Reply, Senders};
pub use ids::{ID_STEP, current_id, is_known, next_id, unused_id};
pub use request::{Claim, Refusal, Request};
